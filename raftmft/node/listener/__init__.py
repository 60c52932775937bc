"""The SFTP and HTTPS ports: which connections are accepted, and which member serves each one."""
