"""Rules at a node: reading what people write, delivering events, and what only clocks can tell."""
