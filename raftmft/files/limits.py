"""Limits of the file layer that protocols need to know."""

MAX_DATA = 261_120
"""The most bytes in one read or write. With its header, that many fit in OpenSSH's SFTP packets of 256 KiB."""
