"""Imports of existing directory trees (`raftmft file import`). Requires feature level 13."""
