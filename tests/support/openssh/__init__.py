"""Compares this server's SFTP replies with those of OpenSSH's sftp-server."""
