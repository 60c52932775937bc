"""The FTP server, with explicit and implicit TLS."""
