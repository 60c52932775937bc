"""The rows of `kept` that are hidden from users, what no restore may return, and the uploads that a move can finish."""

from __future__ import annotations

from raftmft.core.command import RELEASE_0_5, RELEASE_0_7
from raftmft.core.layout import Layout, Table

CONTENT_KEY = "coalesce(nullif(digest, ''), size || hex(substr(ids, 1, 8)) || hex(substr(ids, -8)))"
"""SQL that identifies the content of a row of `inodes` or `kept`. Not every file has a digest."""
EXCLUDE = (
    "INSERT INTO exclusions {} ON CONFLICT DO UPDATE SET time_ms = max(time_ms, excluded.time_ms), "
    "is_erased = max(is_erased, excluded.is_erased), inode = max(inode, excluded.inode)"
)


def origin_sql(tree: str) -> str:
    """Returns SQL for the origin of a tree (identity/restored_trees.py)."""
    return f"coalesce((SELECT origin FROM restored_trees r WHERE r.tree = {tree}), {tree})"


WHOLE_PATH = -1
"""The `version` of a row of `exclusions` that stands for everything at and below its path."""
RECALLED_ROWS = (
    f"SELECT {origin_sql('kept.tree')} AS origin, path, {CONTENT_KEY} AS content, version, 0 AS inode, mtime, time_ms, "
    "0 AS is_erased FROM recalled CROSS JOIN kept USING (version) WHERE true"
)
"""Selects a row of `exclusions` for each recalled version in the trash."""

# See exclusions.py. `inode` is 0 unless the row is that of a current file, link or directory. The
# last two have no version, so their inode stands for it.
_EXCLUSIONS = (
    """CREATE TABLE exclusions (
        origin INTEGER NOT NULL, path TEXT NOT NULL, content TEXT NOT NULL, version INTEGER NOT NULL,
        inode INTEGER NOT NULL, mtime INTEGER NOT NULL, time_ms INTEGER NOT NULL, is_erased INTEGER NOT NULL,
        PRIMARY KEY (origin, path, content, version)) WITHOUT ROWID""",
    "CREATE INDEX exclusions_by_version ON exclusions (version)",
    "CREATE INDEX exclusions_by_mtime ON exclusions (origin, content, mtime, time_ms, is_erased)",
    "CREATE INDEX exclusions_by_inode ON exclusions (origin, inode, time_ms, is_erased) WHERE is_erased",
    "CREATE INDEX exclusions_by_time ON exclusions (time_ms) WHERE is_erased",
    EXCLUDE.format(RECALLED_ROWS),
)

LAYOUTS = {
    RELEASE_0_5: Layout(
        (
            "CREATE TABLE recalled (version INTEGER PRIMARY KEY, actor TEXT NOT NULL, reason TEXT NOT NULL)",
            "CREATE TRIGGER recalled_purged AFTER DELETE ON kept BEGIN "
            "DELETE FROM recalled WHERE version = old.version; END",
        ),
        [Table("recalled", "version", is_configuration=False, is_rehearsed=False)],
    ),
    RELEASE_0_7: Layout(
        (
            """CREATE TABLE unrenamed (
                parent INTEGER NOT NULL, name BLOB NOT NULL, final BLOB NOT NULL, uid INTEGER NOT NULL,
                session INTEGER NOT NULL, address TEXT NOT NULL, protocol TEXT NOT NULL, due_ms INTEGER NOT NULL,
                PRIMARY KEY (parent, name)) WITHOUT ROWID""",
            "CREATE INDEX unrenamed_by_final ON unrenamed (parent, final)",
            "CREATE INDEX unrenamed_by_session ON unrenamed (session)",
            "CREATE INDEX unrenamed_by_due ON unrenamed (due_ms)",
            "CREATE TRIGGER unrenamed_left AFTER DELETE ON dentries BEGIN "
            "DELETE FROM unrenamed WHERE parent = old.parent AND name = old.name; END",
            *_EXCLUSIONS,
        ),
        [
            Table("unrenamed", "parent, name", is_configuration=False, is_rehearsed=False),
            Table("exclusions", "origin, path, content, version", is_configuration=False, is_rehearsed=False),
        ],
    ),
}
