"""What rules do to files, and how the senders of those files are answered meanwhile."""
