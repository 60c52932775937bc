"""Session workers: their processes, the links to them, and what they are told."""
