"""Dates, character sets and the encodings of zip entries. Nothing here performs I/O."""
