"""`raftmft node --auto`: a container finds or makes its cluster by a DNS name and a shared secret."""
