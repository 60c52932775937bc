"""SFTP version 3 with the extensions of OpenSSH."""
