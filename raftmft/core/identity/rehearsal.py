"""Copies the configuration of a state, without its files and logs, so that a plan can be tried out (plans.py)."""

from __future__ import annotations

import sqlite3

_OMITTED = {"audit", "audit_packs", "dentries", "ages", "events", "event_results", "unclosed", "partials", "uploads",
            "sources", "opens", "sessions", "outcomes", "staged", "plans", "plan_steps", "tombstones", "fresh",
            "downloads", "held", "guesses"}
"""Large tables that never decide whether a change of the configuration is refused. A new table is copied."""
_SOME_ROWS = {
    "inodes": "id IN (SELECT home FROM users UNION ALL SELECT id FROM folders)",
    # Files that a new policy has expired keep their tree from being removed by accident.
    "kept": "tree IN (SELECT tree FROM expiry_grace) AND version IN (SELECT (SELECT version FROM kept WHERE "
            "tree = g.tree AND file = 0 ORDER BY gone_ms DESC LIMIT 1) FROM expiry_grace g)",
}


def copy_configuration(reader: sqlite3.Connection, target: sqlite3.Connection) -> None:
    """Replaces all tables of `target`. `reader` is of schema.open_reader, at feature level 7 or above; for a thread."""
    for name, in target.execute("SELECT name FROM sqlite_master WHERE type = 'table'").fetchall():
        target.execute(f"DROP TABLE {name}")
    reader.execute("BEGIN")
    target.execute("BEGIN")
    # Tables first: triggers must not fire for the copied rows.
    for kind, name, statement in reader.execute(
            "SELECT type, name, sql FROM sqlite_master WHERE sql NOT NULL ORDER BY type != 'table'").fetchall():
        target.execute(statement)
        if kind == "table" and name not in _OMITTED:
            rows = reader.execute(f"SELECT * FROM {name} WHERE {_SOME_ROWS.get(name, '1')}")
            target.executemany(f"INSERT INTO {name} VALUES ({','.join('?' * len(rows.description))})", rows)
    target.execute("COMMIT")
    reader.execute("ROLLBACK")
