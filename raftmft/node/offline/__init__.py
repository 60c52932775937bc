"""What is done to a data directory while no node runs: a new cluster, recovery, backups."""
