"""The table of what no restore may return."""

from __future__ import annotations

from raftmft.core.command import RELEASE_0_7
from raftmft.core.layout import Layout, Table

CONTENT_KEY = "coalesce(nullif(digest, ''), size || hex(substr(ids, 1, 8)) || hex(substr(ids, -8)))"
"""SQL that identifies the content of a row of `inodes` or `kept`. Not every file has a digest."""
EXCLUDE = (
    "INSERT INTO exclusions {} ON CONFLICT (origin, path, content, version) DO UPDATE SET "
    "time_ms = max(time_ms, excluded.time_ms), is_erased = max(is_erased, excluded.is_erased), "
    "inode = max(inode, excluded.inode)"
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
    RELEASE_0_7: Layout(
        _EXCLUSIONS,
        [Table("exclusions", "origin, path, content, version", is_configuration=False, is_rehearsed=False)],
    ),
}
