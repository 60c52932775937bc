"""The node's work on the audit log: reading it, packing old records, signing checkpoints and sending it to syslog."""
