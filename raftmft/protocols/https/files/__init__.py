"""The file API: files and directories, zip archives, and a user's own trash and previous versions."""
