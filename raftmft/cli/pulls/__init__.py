"""Commands for pull jobs."""
