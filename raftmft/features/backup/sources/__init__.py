"""Restores files, folders and users from a backup into the running cluster.

The planning and publishing of files is the same as for a restore from versions and trash
(features/retention/file_restore/). This package adds what differs:

- snapshot.py selects a snapshot and reads it through the backup child process
  (features/backup/tasks/restore_source.py).
- source.py presents a tree of that snapshot to the planner.
- chunks.py copies the chunks that the cluster lacks from the target to a write quorum.
- accounts.py plans the settings of a removed user or folder, and recreation.py recreates it.
"""
