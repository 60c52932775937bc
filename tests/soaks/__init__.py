"""Long runs that are programs of their own. `./scripts/soak --help` lists most of them."""
