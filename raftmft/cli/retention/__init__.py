"""Commands for retention and legal holds, and restores to a point in time."""
