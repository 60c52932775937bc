"""Prepares the files that browsers load for the web client and the control panel. See DESIGN.md."""
