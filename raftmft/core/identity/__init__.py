"""Users, groups and folders, their sessions, and changes to their configuration."""
