"""The SFTP client of the `push` action. It runs in a process of its own (main.py)."""
