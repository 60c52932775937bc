"""Parses and formats human-readable text: sizes, durations, addresses, encodings and error messages. Does no I/O.

The state machine calls some of these functions, so their results and messages are part of the replicated format.
"""
