"""A real worker process with a fake node, and raw SSH and SFTP clients."""
