"""Compares a restored state with the cluster that was lost, for the report of `raftmft restore`."""
