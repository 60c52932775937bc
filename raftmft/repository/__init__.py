"""The backup repository: its format, and the directories, buckets and SFTP servers that store it."""

THIS_AFFECTS = "this affects"
"""Begins the consequence in a line about damage. Job results store such lines, so it cannot be reworded."""
