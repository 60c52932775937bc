"""Requests to an S3-compatible service, for backup targets and for connections."""
