"""Commands for expected files."""
