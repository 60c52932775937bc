"""Algorithms between nodes whose state is not replicated: SWIM, routing, bandwidth shares. No I/O."""
