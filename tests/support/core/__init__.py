"""State machines that a test drives command by command."""
