"""Stores named, immutable objects in a directory, in an S3-compatible bucket or on an SFTP server."""
