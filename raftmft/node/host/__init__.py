"""The node's interface to its host: the data directory, settings, ports, log files and service manager."""
