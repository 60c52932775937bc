"""The replicated state machine, divided into domains (see DESIGN.md).

All code here is deterministic. It uses no clock, randomness, threads, sockets, async code or third-party libraries.
"""
