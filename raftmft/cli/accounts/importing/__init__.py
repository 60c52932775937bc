"""`raftmft user import`: the command, and the parts that read files on its host. The rest is in node/importing."""
