"""`raftmft bench`: real SFTP sessions against a cluster, and what they measure."""
