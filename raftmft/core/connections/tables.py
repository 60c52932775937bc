"""The tables of connections. store.py describes the columns."""

from __future__ import annotations

from raftmft.core.command import PULL_JOBS, RELEASE_0_4
from raftmft.core.layout import Layout, Table

_LEVEL_12 = (
    """CREATE TABLE connections (
        name TEXT PRIMARY KEY, version INTEGER NOT NULL, since_ms INTEGER NOT NULL, spec TEXT NOT NULL,
        sealed BLOB NOT NULL)""",
    # Separate from the definition, which can be large, because uses change this row.
    """CREATE TABLE connection_uses (
        name TEXT PRIMARY KEY, time_ms INTEGER NOT NULL, purpose TEXT NOT NULL, member TEXT NOT NULL,
        error TEXT NOT NULL) WITHOUT ROWID""",
)

_LEVEL_13 = (
    # See rule_references.py.
    "CREATE TRIGGER rule_spec_deleted AFTER DELETE ON rule_specs "
    "BEGIN DELETE FROM lookups WHERE name = CAST(old.version AS TEXT) AND +kind = 'push'; END",
)

LAYOUTS = {
    PULL_JOBS: Layout(
        _LEVEL_12,
        [
            Table("connections", "name", is_configuration=True, is_rehearsed=True),
            Table("connection_uses", "name", is_configuration=False, is_rehearsed=True),
        ],
    ),
    RELEASE_0_4: Layout(_LEVEL_13),
}
