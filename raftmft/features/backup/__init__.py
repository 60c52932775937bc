"""Backups to targets: schedules, jobs, and the child processes that do their work."""
