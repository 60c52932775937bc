"""The node's side of its workers: their processes, the links to them, and their settings."""
