"""`raftmft node --auto`: a container joins or creates its cluster, using a DNS name and a shared secret."""
