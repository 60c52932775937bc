"""The machine domain, which owns dispatch, transactions, exactly-once handling and the SQLite database file.

It also owns the tables for the replicated clock, the settings and stored outcomes, and the detection of divergence.
"""
