"""Chunks, damage and power cuts for tests of the chunk store."""
