"""Read-only queries for the content of a home's published files, for deduplication (node/chunks/home_index.py).

A *home* is the tree that belongs to one user. Every inode in it has that user's uid.
"""

from __future__ import annotations

import sqlite3
from typing import NamedTuple

from raftmft.core.manifest import CHUNK_SIZE, Manifest

LEAST_OFFERED = 64 << 10
"""The smallest chunk size that is deduplicated, in bytes. For smaller chunks, a lookup would slow down the upload of
small files and save little space.
"""


class Published(NamedTuple):
    """A version of a file. `version` is the Raft index at which it was published."""

    file: int
    version: int
    manifest: Manifest


class HomeContent:
    """Queries the files of a home. It can run in another thread, on a connection from `database.open_reader`."""

    def __init__(self, db: sqlite3.Connection) -> None:
        self._db = db

    def newest(self, uid: int) -> int:
        """Returns the most recently published version among the home's files, or 0 if there is none."""
        row = self._db.execute("SELECT max(version) FROM inodes WHERE uid = ? AND version > 0", (uid,)).fetchone()
        return int(row[0] or 0)

    def chunks_since(self, uid: int, after: int) -> int:
        """Returns an upper bound on the number of chunks in the files that `published` lists after the index `after`.
        """
        (chunks,) = self._db.execute(
            f"SELECT coalesce(sum((size + {CHUNK_SIZE - 1}) / {CHUNK_SIZE}), 0) FROM inodes "
            "WHERE uid = ? AND version > ? AND version > 0 AND size >= ?", (uid, after, LEAST_OFFERED)).fetchone()
        return int(chunks)

    def published(self, uid: int, after: int, before: int, limit: int) -> list[Published]:
        """Returns up to `limit` files of the home that were published between the Raft indexes `after` and `before`
        (both exclusive), newest first. Files smaller than LEAST_OFFERED are omitted.
        """
        rows = self._db.execute(
            "SELECT id, version, size, depth, ids FROM inodes WHERE uid = ? AND version > ? AND version > 0 "
            "AND version < ? AND size >= ? ORDER BY version DESC LIMIT ?", (uid, after, before, LEAST_OFFERED, limit))
        return [Published(file, version, Manifest(size, depth, ids)) for file, version, size, depth, ids in rows]

    def is_current(self, uid: int, file: int, version: int) -> bool:
        """Returns whether the file is still in the home, has a name, and has this version."""
        return self._db.execute("SELECT 1 FROM inodes WHERE id = ? AND version = ? AND uid = ? AND nlink > 0",
                                (file, version, uid)).fetchone() is not None
