"""The SFTP port: which connections are accepted, and which member serves each one."""
