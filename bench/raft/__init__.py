"""Benchmarks of commits, linearizable reads and snapshots."""
