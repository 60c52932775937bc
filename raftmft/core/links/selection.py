"""Limits a share link to some entries of its folder. Requires feature level 13.

Each selected entry is bound like the target of a link: a file to its version, and a folder to its inode. An entry that
is overwritten or replaced stops being shared, and the others remain.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from raftmft.core.fs.namespace import ROW_COLUMNS, Rows
from raftmft.core.state import State

MAX_SELECTED = 500
_CURRENT = (
    "FROM link_files f CROSS JOIN dentries d ON d.parent = :directory AND d.name = f.name AND "
    "d.inode = f.inode CROSS JOIN inodes i ON i.id = f.inode AND f.version IN (0, i.version) "
    "WHERE f.link = :link"
)


class Selected(NamedTuple):
    """An entry of a link's folder. `version` is 0 for a directory."""

    name: bytes
    inode: int
    version: int


class Selections:
    """The selected entries of links. `directory` is the inode of a link's folder."""

    def __init__(self, state: State) -> None:
        self._state = state

    def add(self, link: int, entries: Sequence[Selected]) -> None:
        """Stores the selection of a new link."""
        self._state.db.executemany("INSERT INTO link_files VALUES (?,?,?,?)", [(link, *entry) for entry in entries])

    def names(self, link: int, limit: int = MAX_SELECTED) -> list[bytes]:
        """Returns the names that were selected, in order."""
        return [
            name
            for (name,) in self._state.db.execute(
                "SELECT name FROM link_files WHERE link = ? ORDER BY name LIMIT ?", (link, limit)
            )
        ]

    def rows(self, link: int, directory: int, uid: int, after: bytes = b"", limit: int = MAX_SELECTED) -> Rows:
        """Like `Namespace.rows`, for the current entries: the names that still have what was selected."""
        return self._state.db.execute(
            f"SELECT {ROW_COLUMNS} {_CURRENT} AND f.name > :after ORDER BY f.name LIMIT :limit",
            {"link": link, "directory": directory, "uid": uid, "after": after, "limit": limit},
        ).fetchall()

    def current(self, link: int, directory: int) -> list[Selected]:
        """Returns the current entries, in order."""
        return [
            Selected(*row)
            for row in self._state.db.execute(
                f"SELECT f.name, f.inode, f.version {_CURRENT} ORDER BY f.name", {"link": link, "directory": directory}
            )
        ]

    def count_current(self, link: int, directory: int) -> int:
        """Returns the number of current entries."""
        return int(
            self._state.db.execute(f"SELECT count(*) {_CURRENT}", {"link": link, "directory": directory}).fetchone()[0]
        )

    def has(self, link: int, directory: int, name: bytes) -> bool:
        """Returns whether a name is that of a current entry."""
        return bool(
            self._state.db.execute(
                f"SELECT 1 {_CURRENT} AND f.name = :name", {"link": link, "directory": directory, "name": name}
            ).fetchone()
        )
