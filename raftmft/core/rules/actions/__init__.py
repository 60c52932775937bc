"""The actions of rules on files in the cluster: copy, move, rename, delete, and writing a result.

This package owns the commands for these actions. It also owns the tombstones that let a sender finish an upload after a
rule has moved or deleted the file, and the cleanup after refused uploads.
"""
