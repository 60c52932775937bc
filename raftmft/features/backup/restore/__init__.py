"""Brings the content of a restored cluster back from its backup: on demand, and by a copy in the background."""
