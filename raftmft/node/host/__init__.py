"""One host: its data directory, settings, ports, log files and service manager."""
