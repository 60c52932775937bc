"""Finds the problems that need an administrator although the cluster is healthy: `attention` in the status document."""
