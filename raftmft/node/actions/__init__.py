"""Only the entry point that installed systemd units name."""
