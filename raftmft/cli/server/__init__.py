"""Commands that create, join, run and recover the node of this host."""
