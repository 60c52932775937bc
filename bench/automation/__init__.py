"""Benchmarks of rules, pushes and pulls."""
