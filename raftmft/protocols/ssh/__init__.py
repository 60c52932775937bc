"""SSH: all that imports asyncssh, and what a connection is before its first SFTP packet."""
