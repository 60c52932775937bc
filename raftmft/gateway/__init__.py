"""`raftmft gateway run`: the process in the DMZ. See DESIGN.md."""
