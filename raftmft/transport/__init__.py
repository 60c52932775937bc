"""Data connections, over which the workers of different members exchange chunks. See DESIGN.md."""
