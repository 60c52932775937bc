"""All content that the replicated state names: whatever is not in it, and in no client's hands, may be deleted."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator

from raftmft.core.manifest import Manifest

PAGE = 1000
_ALL = " UNION ALL ".join((
    "SELECT uid, size, depth, ids FROM inodes WHERE size > 0",  # removed files that are still open, too
    "SELECT uid, size, depth, ids FROM partials",
    # Versions that a live upload copied from.
    "SELECT u.uid, s.size, s.depth, s.ids FROM sources s JOIN uploads u ON u.id = s.upload WHERE s.size > 0"))
_LATER = {"kept": "SELECT tree, size, depth, ids FROM kept WHERE size > 0",
          "audit_packs": "SELECT 0, size, 0, ids FROM audit_packs",
          "events": "SELECT tree, size, depth, ids FROM events WHERE size > 0",
          "event_results": "SELECT tree, size, depth, ids FROM event_results WHERE size > 0",
          "tombstones": "SELECT tree, size, depth, ids FROM tombstones WHERE size > 0"}
"""Tables that later feature levels bring."""


def all_contents(reader: sqlite3.Connection) -> Iterator[list[tuple[int, Manifest]]]:
    """(uid of the home, manifest) of everything in the state as of one moment, PAGE at a time. `reader` is of
    schema.open_reader, for a thread.
    """
    reader.execute("BEGIN")
    try:
        rows = reader.execute(" UNION ALL ".join([_ALL, *(
            _LATER[table] for table, in reader.execute("SELECT name FROM sqlite_master") if table in _LATER)]))
        while page := rows.fetchmany(PAGE):
            yield [(uid, Manifest(size, depth, ids)) for uid, size, depth, ids in page]
    finally:
        reader.execute("ROLLBACK")


def versions(reader: sqlite3.Connection) -> Iterator[list[tuple[int, Manifest]]]:
    """The same of what has names: files, partials and kept versions, each with the Raft index of its content."""
    reader.execute("BEGIN")
    try:
        has_kept = reader.execute("SELECT count(*) FROM sqlite_master WHERE name = 'kept'").fetchone()[0]
        rows = reader.execute("SELECT version, size, depth, ids FROM inodes WHERE version > 0 AND size > 0 UNION ALL "
                              "SELECT version, size, depth, ids FROM partials"
                              + " UNION ALL SELECT version, size, depth, ids FROM kept WHERE size > 0" * has_kept)
        while page := rows.fetchmany(PAGE):
            yield [(version, Manifest(*content)) for version, *content in page]
    finally:
        reader.execute("ROLLBACK")
