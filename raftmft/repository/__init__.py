"""The backup repository: its format, and the directories, buckets and SFTP servers that store it."""
