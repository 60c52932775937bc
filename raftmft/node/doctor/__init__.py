"""`raftmft doctor`: what is wrong with a host and its ways to the others, and what to do."""
