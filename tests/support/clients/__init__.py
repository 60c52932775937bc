"""Real clients for a test cluster. README.md describes the SFTP clients and their common verbs."""
