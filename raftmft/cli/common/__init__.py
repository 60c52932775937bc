"""What the commands share: the client of the admin API, input, output and exit codes."""
