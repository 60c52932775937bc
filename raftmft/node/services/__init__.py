"""The services that answer the workers' requests: logins, one-time codes, files, reads and bandwidth."""
