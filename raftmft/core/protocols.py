"""The names of the protocols through which users reach their files, as they appear in settings and records."""

SFTP, HTTPS = "sftp", "https"
PROTOCOLS = (SFTP, HTTPS)
"""SFTP includes scp, because both use the same SSH login."""
