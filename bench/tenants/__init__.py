"""Benchmarks of users, logins and rules."""
