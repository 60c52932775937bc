"""The backup from which a restored cluster copies its content, and how that copy ended."""
