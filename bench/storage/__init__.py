"""Benchmarks of a node's chunk store."""
