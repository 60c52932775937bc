"""Checks the SQLite library that Python has loaded, which usually comes from the operating system."""

from __future__ import annotations

import sqlite3
from contextlib import closing

from raftmft.errors import ConfigError

MIN_VERSION = (3, 34)
"""The version of RHEL 9. All SQL must work with it (tests/project/test_oldest_sqlite.py)."""
UPGRADE_ADVICE = "install the single file of raftmft, which has its own SQLite, or use a Python with a newer one"


def sqlite_problem() -> str:
    """Returns why the library is not supported, or "" if it is."""
    found = f"this Python uses SQLite {sqlite3.sqlite_version}"
    required = f"raftmft requires SQLite {'.'.join(map(str, MIN_VERSION))} or later"
    if sqlite3.sqlite_version_info < MIN_VERSION:
        return f"{found}, but {required}"
    with closing(sqlite3.connect(":memory:")) as db:
        try:
            db.execute("SELECT json_extract(value, '$') FROM json_each('[]')")
        except sqlite3.OperationalError:
            return f"{found} without the JSON1 extension, but {required} with that extension"
    return ""


def require_sqlite() -> None:
    """Raises ConfigError unless the library is supported. A command that needs a database calls this first."""
    if problem := sqlite_problem():
        raise ConfigError(f"{problem}; {UPGRADE_ADVICE}")
