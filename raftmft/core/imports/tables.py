"""The tables of what has been imported; see records.py."""

from __future__ import annotations

from raftmft.core.command import RELEASE_0_4
from raftmft.core.layout import Layout, Table

_LEVEL_13 = (
    # `until_ms` is when the tree's rows in `imported` are deleted.
    "CREATE TABLE imports (tree INTEGER PRIMARY KEY, until_ms INTEGER NOT NULL)",
    "CREATE INDEX imports_by_end ON imports (until_ms)",
    """CREATE TABLE imported (
        tree INTEGER NOT NULL, path BLOB NOT NULL, inode INTEGER NOT NULL, version INTEGER NOT NULL,
        stamp TEXT NOT NULL, identity BLOB NOT NULL, PRIMARY KEY (tree, path)) WITHOUT ROWID""",
    "CREATE TRIGGER import_user_removed AFTER DELETE ON users "
    "BEGIN UPDATE imports SET until_ms = 0 WHERE tree = old.uid; END",
    "CREATE TRIGGER import_folder_removed AFTER DELETE ON folders "
    "BEGIN UPDATE imports SET until_ms = 0 WHERE tree = old.id; END",
)

LAYOUTS = {
    RELEASE_0_4: Layout(
        _LEVEL_13,
        [
            Table("imports", "tree", is_configuration=False, is_rehearsed=True),
            Table("imported", "tree, path", is_configuration=False, is_rehearsed=False),
        ],
    ),
}
