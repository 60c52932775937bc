"""What workers ask for: logins, names, reads, one-time codes."""
