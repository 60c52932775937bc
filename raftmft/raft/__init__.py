"""Raft: the journal, snapshots, engine, replica, and the trio tasks that drive them. Only it imports pysyncobj."""
