"""Raft replicas and clusters within one process."""
