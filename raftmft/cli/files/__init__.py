"""Commands that list and restore files."""
