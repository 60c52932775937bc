"""Parses and formats text that people write or read: sizes, durations, addresses, encodings. No I/O."""
