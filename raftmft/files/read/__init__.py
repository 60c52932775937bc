"""Reads stored content: fetches, verifies and caches chunks."""
