"""Benchmarks of failover, replication and load balancing."""
