"""Commands for users, groups, folders, credentials and sessions."""
