"""Work on a data directory while no node is running: creating a cluster, joining, recovering and restoring."""
