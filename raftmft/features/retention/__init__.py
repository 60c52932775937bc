"""Expiry, versions, trash and legal holds, and restores to a point in time."""
