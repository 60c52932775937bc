"""`raftmft bench`: runs real SFTP sessions against a cluster and measures them."""
