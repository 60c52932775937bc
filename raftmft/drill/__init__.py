"""`raftmft drill`: the clients that run during a fault, and the evaluation of what they observed."""
