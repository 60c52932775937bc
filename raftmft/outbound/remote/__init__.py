"""Clients of a partner's SFTP server, FTPS server or S3 bucket, behind one interface (base.py)."""
