"""The tables of the state machine itself: the replicated clock, the settings, stored outcomes, digest cursors."""

from __future__ import annotations

from raftmft.core.command import BASELINE, RELEASE_0_4
from raftmft.core.layout import Layout, Table

_LEVEL_1 = (
    """CREATE TABLE clock (
        one INTEGER PRIMARY KEY CHECK (one = 1), applied INTEGER NOT NULL, time_ms INTEGER NOT NULL,
        next_sweep_ms INTEGER NOT NULL, next_uid INTEGER NOT NULL, audit_count INTEGER NOT NULL,
        audit_head BLOB NOT NULL, chain BLOB NOT NULL)""",
    "INSERT INTO clock VALUES (1, 0, 0, 0, 1000, 0, zeroblob(32), zeroblob(32))",
    "CREATE TABLE settings (key TEXT PRIMARY KEY, value NOT NULL) WITHOUT ROWID",
    """CREATE TABLE outcomes (
        member TEXT NOT NULL, seq INTEGER NOT NULL, outcome BLOB NOT NULL, PRIMARY KEY (member, seq)) WITHOUT ROWID""",
)

_LEVEL_13 = (
    # See row_slices.py. The key columns have no type, because each row contains a key of another table.
    """CREATE TABLE digest_cursors (
        name TEXT PRIMARY KEY, row_count INTEGER NOT NULL, key1, key2, key3, key4) WITHOUT ROWID""",
    # See core/lookups.py.
    """CREATE TABLE lookups (
        kind TEXT NOT NULL, scope BLOB NOT NULL, prefix BLOB NOT NULL, name TEXT NOT NULL,
        PRIMARY KEY (kind, scope, prefix, name)) WITHOUT ROWID""",
    "CREATE INDEX lookups_by_name ON lookups (name, kind)",
)

LAYOUTS = {
    BASELINE: Layout(
        _LEVEL_1,
        [
            Table("clock", "one", 1, is_configuration=False, is_rehearsed=True),
            Table("settings", "key", 2, is_configuration=True, is_rehearsed=True),
            Table("outcomes", "member, seq", 9, is_configuration=False, is_rehearsed=False),
        ],
    ),
    RELEASE_0_4: Layout(
        _LEVEL_13,
        [
            Table("digest_cursors", "name", is_configuration=False, is_rehearsed=True),
            Table("lookups", "kind, scope, prefix, name", is_configuration=False, is_rehearsed=True),
        ],
    ),
}
