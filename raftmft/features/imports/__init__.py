"""The node's side of `raftmft file import`."""
