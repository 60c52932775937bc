"""Keeps rarely changing rows in memory, because most commands and lookups would otherwise read them again.

SQLite itself invalidates the cache: temporary triggers call back whenever a statement changes a cached row, so code
that writes the tables does not need to know of the cache. Temporary triggers belong to the connection. They are not in
the file, its snapshots or its digest. A rollback fires no triggers, so `State.rewind` calls `forget` after one.

Nothing is cached until `activate` has created the triggers. That happens only on the writing connection, because no
trigger would report the changes of one connection to another. An inactive cache misses every time, so the cache never
affects a result. A reader that stays in one transaction may use `activate_for_snapshot` instead. Any other may use
`activate_for`, which does not cover `select`, and must then call `forget` whenever the state has changed.
"""

from __future__ import annotations

import sqlite3
from typing import Any

MAX_ROWS = 8192
"""The size of each dictionary. A full one is emptied."""
MAX_LARGE_ROWS = 256
"""Replaces MAX_ROWS for events, the definitions of rules and the results of queries."""
USUALLY_EMPTY = (
    "ages",
    "downloads",
    "fresh",
    "held",
    "partials",
    "policies",
    "pull_jobs",
    "resumable",
    "rules",
    "reservations",
    "sources",
    "tombstones",
    "ftp_uploads",
    "sent_names",
    "overwrites",
    "attempts",
    "share_links",
    "visitor_sessions",
    "guesses",
    "unrenamed",
    "totp",
    "batches",
    "event_files",
    "as2_contents",
)
"""The tables for which `may_have_rows` can be False."""
RARELY_CHANGED: dict[str, tuple[str, ...]] = {
    "connections": (),
    "destinations": (),
    "folders": (),
    "members": ("acked_below",),
    "memberships": (),
    "policies": (),
    "retention": (),
    "settings": (),
    "users": ("files", "file_bytes", "partial_bytes"),
}
"""The tables that `select` can read, each with the columns that it must not use, because they change with most entries.
"""

_TRIGGERS = [
    # (table, event, condition, call)
    ("sessions", "INSERT", "1", "forget_principal(new.id)"),
    ("sessions", "UPDATE OF id, member, address, uid, method", "1", "forget_principals()"),
    ("sessions", "DELETE", "1", "forget_principal(old.id)"),
    ("users", "INSERT", "1", "forget_principals()"),
    ("users", "UPDATE OF uid, name, read_only, enabled", "1", "forget_principals()"),
    ("users", "DELETE", "1", "forget_principals()"),
    # Kind 0 is a directory.
    ("dentries", "INSERT", "new.kind = 0", "forget_directories()"),
    ("dentries", "UPDATE", "1", "forget_directories()"),
    ("dentries", "DELETE", "old.kind = 0", "forget_directories()"),
    ("policies", "INSERT", "1", "forget_policy(new.tree)"),
    ("policies", "UPDATE OF holds", "1", "forget_policy(new.tree)"),
    ("policies", "DELETE", "1", "forget_policy(old.tree)"),
    *(("events", change, "1", "forget_event(old.id)") for change in ("UPDATE", "DELETE")),
    *(("rule_specs", change, "1", "forget_specs()") for change in ("UPDATE", "DELETE")),
    *((table, "INSERT", "1", f"recount('{table}', 1)") for table in USUALLY_EMPTY),
    *((table, "DELETE", "1", f"recount('{table}', 0)") for table in USUALLY_EMPTY),
]


class _Occupancy(dict[str, bool]):
    """Maps the name of a table to False if the table is known to be empty."""

    def __init__(self, db: sqlite3.Connection) -> None:
        self._db = db
        self.watched: frozenset[str] = frozenset()

    def __missing__(self, table: str) -> bool:
        if table not in self.watched:
            return True
        self[table] = self._db.execute(f"SELECT 1 FROM {table} LIMIT 1").fetchone() is not None
        return self[table]

    def recount(self, table: str, was_inserted: int) -> None:
        if was_inserted:
            self[table] = True
        else:
            self.pop(table, None)


class RowCache:
    """The cached rows of one connection. Read the dictionaries directly, and add to them only with `keep`."""

    def __init__(self, db: sqlite3.Connection) -> None:
        self._db = db
        self.is_active = False
        self.may_have_rows = _Occupancy(db)
        self.principals: dict[int, Any] = {}
        """The Principal (identity/access/permissions.py) of a live session."""
        self.protocols: dict[int, str] = {}
        """The protocol of a session, which is set by the entry that creates it."""
        self.directories: dict[tuple[int, bytes], tuple[int, int]] = {}
        """The (inode, kind) of a (parent, name) that is a directory."""
        self.locations: dict[int, tuple[int, bytes]] = {}
        """The (parent, name) of a directory."""
        self.policies: dict[int, Any] = {}
        """The FilePolicy (retention/enforcement/policies.py) of a tree."""
        self.events: dict[int, Any] = {}
        """The Event (rules/event.py) with an ID."""
        self.specs: dict[int, dict[str, Any]] = {}
        """The definition of a rule at a version."""
        self.results: dict[str, dict[tuple[Any, ...], tuple[Any, ...]]] = {}
        """For each table, the rows that `select` has returned for a query and its values."""

    def select(self, table: str, query: str, *values: Any) -> tuple[Any, ...]:
        """Returns the rows of a query that depends only on one of the tables in RARELY_CHANGED."""
        results = self.results.get(table, {})
        key = (query, *values)
        if (rows := results.get(key)) is None:
            rows = tuple(self._db.execute(query, values))
            self.keep(results, key, rows, MAX_LARGE_ROWS)
        return rows

    def keep[K, V](self, rows: dict[K, V], key: K, row: V, limit: int | None = None) -> None:
        """Adds a row that was just read to one of the dictionaries."""
        if self.is_active:
            if len(rows) >= (limit or MAX_ROWS):
                rows.clear()
            rows[key] = row

    def activate(self) -> None:
        """Creates the triggers for the tables that exist. Call it outside a transaction, which could undo them."""
        db = self._db
        db.create_function("forget_principal", 1, self._forget_principal)
        db.create_function("forget_principals", 0, self.principals.clear)
        db.create_function("forget_directories", 0, self._forget_directories)
        db.create_function("forget_policy", 1, self._forget_policy)
        db.create_function("forget_event", 1, self._forget_event)
        db.create_function("forget_specs", 0, self.specs.clear)
        db.create_function("forget_results", 1, self._forget_results)
        db.create_function("recount", 2, self.may_have_rows.recount)
        for (name,) in db.execute("SELECT name FROM sqlite_temp_master WHERE type = 'trigger'").fetchall():
            db.execute(f"DROP TRIGGER temp.{name}")
        tables = self.activate_for_snapshot()
        triggers = _TRIGGERS + [
            (table, change, "1", f"forget_results('{table}')")
            for table in self.results
            for change in ("INSERT", "DELETE", self._update_of(table))
        ]
        for number, (table, event, condition, call) in enumerate(triggers):
            if table in tables:
                db.execute(
                    f"CREATE TEMP TRIGGER cache_{number} AFTER {event} ON main.{table} WHEN {condition} "
                    f"BEGIN SELECT {call}; END"
                )

    def activate_for_snapshot(self) -> frozenset[str]:
        """Starts caching without triggers, for a connection that stays in one read transaction. Returns its tables."""
        tables = frozenset(name for (name,) in self._db.execute("SELECT name FROM sqlite_master WHERE type = 'table'"))
        self.results = {table: {} for table in RARELY_CHANGED if table in tables}
        self.activate_for(tables)
        return tables

    def activate_for(self, tables: frozenset[str]) -> None:
        """Starts caching, without creating triggers. `tables` are those that the connection can read."""
        self.is_active = True
        self.may_have_rows.watched = tables.intersection(USUALLY_EMPTY)

    def deactivate(self) -> None:
        """Stops caching until the next `activate`. Call it before the layout of the database changes."""
        self.is_active = False
        self.may_have_rows.watched = frozenset()
        self.results = {}
        self.forget()

    def forget(self) -> None:
        """Drops all rows."""
        self.may_have_rows.clear()
        self.principals.clear()
        self.protocols.clear()
        self.policies.clear()
        self.events.clear()
        self.specs.clear()
        self._forget_directories()
        for results in self.results.values():
            results.clear()

    def _update_of(self, table: str) -> str:
        columns = [name for (name,) in self._db.execute("SELECT name FROM pragma_table_info(?)", (table,))]
        return "UPDATE OF " + ", ".join(f'"{name}"' for name in columns if name not in RARELY_CHANGED[table])

    def _forget_results(self, table: str) -> None:
        self.results.get(table, {}).clear()

    def _forget_principal(self, session: int) -> None:
        self.principals.pop(session, None)
        self.protocols.pop(session, None)

    def _forget_policy(self, tree: int) -> None:
        self.policies.pop(tree, None)

    def _forget_event(self, number: int) -> None:
        self.events.pop(number, None)

    def _forget_directories(self) -> None:
        self.directories.clear()
        self.locations.clear()
