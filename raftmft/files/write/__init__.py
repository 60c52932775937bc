"""Turns written bytes into replicated chunks, with checkpoints."""
