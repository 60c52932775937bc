"""Backup targets and their jobs. The state records what is to be done and by whom; features/backup/ does it."""
