"""`raftmft drill`: the clients that are at work while something fails, and what is made of what they saw."""
