"""Reads a tree as it was at a given time, from its history (enforcement/history.py) and its kept content."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator

from raftmft.core.command import Path
from raftmft.core.erasure.exclusions import content_key
from raftmft.core.erasure.tables import origin_sql
from raftmft.core.fs.namespace import DIRECTORY, FILE
from raftmft.core.manifest import EMPTY, Manifest
from raftmft.core.names import MAX_PATH_BYTES, path_text
from raftmft.core.retention.commands import Provenance
from raftmft.core.retention.enforcement.history import fingerprint_of
from raftmft.core.retention.restore.entries import Wanted

_LATER = "FROM past_names WHERE tree = :tree AND parent = :parent AND +time_ms > :time"
# The current entries of a directory that has moved to another tree are not part of this tree's history.
_NAMES = f"""SELECT name, inode FROM (SELECT name, inode, min(time_ms) {_LATER} {{only}} GROUP BY name) WHERE inode != 0
    UNION ALL SELECT name, inode FROM dentries d WHERE parent = :parent {{only}}
    AND (SELECT uid FROM inodes WHERE id = :parent) = :tree AND NOT EXISTS (SELECT 1 {_LATER} AND name = d.name)"""
_ALL_NAMES = _NAMES.format(only="")
_ONE_NAME = _NAMES.format(only="AND name = :name")
_BY_VERSION = (
    "SELECT size, depth, ids FROM kept WHERE version = ?1 UNION ALL "
    "SELECT size, depth, ids FROM inodes WHERE version = ?1 AND version > 0"
)


def history_since_ms(reader: sqlite3.Connection, tree: int) -> int | None:
    """Returns the earliest time that a tree's history covers, or None if it has no history."""
    row = reader.execute("SELECT since_ms FROM histories WHERE tree = ?", (tree,)).fetchone()
    return None if row is None or row[0] is None else int(row[0])


class PastTree:
    """One tree after all changes up to and including `time_ms`, which its history must cover.

    `reader` must stay in one transaction. `scratch` is an empty database for an index that may not fit in memory.
    """

    def __init__(
        self, reader: sqlite3.Connection, scratch: sqlite3.Connection, tree: int, root: int, time_ms: int
    ) -> None:
        self._reader = reader
        self._scratch = scratch
        self._tree = tree
        (self._origin,) = reader.execute(f"SELECT {origin_sql('?1')}", (tree,)).fetchone()
        self._root = root
        self._time_ms = time_ms
        self._has_index = False

    def entries(self, path: Path) -> Iterator[Wanted]:
        """Yields the entry at `path` and everything below it, or nothing if there was none. Follows no links."""
        inodes: tuple[int, ...] = (self._root,)
        for name in path:
            row = self._reader.execute(_ONE_NAME, self._values(inodes[-1]) | {"name": name}).fetchone()
            if row is None:
                return
            inodes += (row[1],)
        top = self._identified(path, (), inodes)
        yield top
        stack = [(top, self._names(inodes[-1]))] if top.kind == DIRECTORY else []
        while stack:
            above, names = stack[-1]
            if (row := next(names, None)) is None:
                stack.pop()
                continue
            entry = self._identified(path, (*above.path, row[0]), (*above.provenance.inodes, row[1]))
            yield entry
            # The planner reports a directory whose path is too long. Renames can nest others below it without limit.
            if entry.kind == DIRECTORY and len(b"/".join(entry.path)) < MAX_PATH_BYTES:
                stack.append((entry, self._names(row[1])))

    def _identified(self, top: Path, path: Path, inodes: tuple[int, ...]) -> Wanted:
        entry = self._entry(path, inodes[-1])
        provenance = Provenance(
            self._origin,
            path_text((*top, *path)),
            self._time_ms,
            inodes,
            entry.version,
            content_key(entry.digest, entry.content),
            entry.size,
            entry.mtime,
        )
        return entry._replace(provenance=provenance)

    def _values(self, parent: int) -> dict[str, int | bytes]:
        return {"tree": self._tree, "parent": parent, "time": self._time_ms}

    def _names(self, directory: int) -> Iterator[tuple[bytes, int]]:
        return self._reader.execute(_ALL_NAMES, self._values(directory))

    def _entry(self, path: Path, inode: int) -> Wanted:
        row = self._reader.execute(
            "SELECT kind, mode, mtime, maker, version, size, digest, target, fingerprint FROM past_inodes "
            "WHERE tree = ? AND inode = ? AND time_ms > ? ORDER BY time_ms LIMIT 1",
            (self._tree, inode, self._time_ms),
        ).fetchone()
        if row is None:
            *row, ids = self._reader.execute(
                "SELECT kind, mode, mtime, gid, version, size, digest, target, ids FROM inodes WHERE id = ?", (inode,)
            ).fetchone()
            row.append(fingerprint_of(ids))
        kind, mode, mtime, maker, version, size, digest, target, fingerprint = row
        if kind != FILE:
            return Wanted(path, kind, mode, mtime, maker, target=target)
        reference, content = self._content(version, size, fingerprint) if size else (0, EMPTY)
        return Wanted(path, kind, mode, mtime, maker, size, digest, content, b"", version, reference, fingerprint)

    def _content(self, version: int, size: int, fingerprint: bytes) -> tuple[int, Manifest | None]:
        """Returns a version that has this content, and its manifest, or (0, None) if the content is not kept."""
        if (content := self._by_version(version, size, fingerprint)) is not None:
            return version, content
        # A restore, a copy or a move between trees can have given the same chunks another version.
        row = self._index().execute("SELECT version FROM contents WHERE fingerprint = ?", (fingerprint,)).fetchone()
        return (0, None) if row is None else (row[0], self._by_version(row[0], size, fingerprint))

    def _by_version(self, version: int, size: int, fingerprint: bytes) -> Manifest | None:
        found = (Manifest(*row) for row in self._reader.execute(_BY_VERSION, (version,)).fetchall())
        return next((one for one in found if (one.size, fingerprint_of(one.ids)) == (size, fingerprint)), None)

    def _index(self) -> sqlite3.Connection:
        if not self._has_index:
            rows = self._reader.execute(
                "SELECT ids, version FROM kept WHERE tree = ?1 UNION ALL SELECT ids, version "
                "FROM inodes WHERE uid = ?1 AND version > 0 AND nlink > 0",
                (self._tree,),
            )
            self._scratch.execute("CREATE TABLE contents (fingerprint BLOB PRIMARY KEY, version) WITHOUT ROWID")
            self._scratch.executemany(
                "INSERT OR IGNORE INTO contents VALUES (?,?)", ((fingerprint_of(ids), version) for ids, version in rows)
            )
            self._has_index = True
        return self._scratch
