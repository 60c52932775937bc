"""The SSH server. Only this directory and outbound/sftp import asyncssh."""
