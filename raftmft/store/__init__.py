"""The chunk store of one node: append-only segments on disk, and an index of them."""
