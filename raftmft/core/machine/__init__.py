"""Applies log entries: dispatch, transactions, exactly-once handling and the SQLite database."""
