"""The SFTP port: who may connect, and which member serves whom."""
