"""Read-only queries for the content of a home's published files, for deduplication (node/chunks/home_index.py).

A *home* is the tree that belongs to one user. Every inode in it has that user's uid.
"""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Sequence
from typing import NamedTuple

from raftmft.core.manifest import Manifest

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

    def published(self, uid: int, after: int, before: int, limit: int) -> tuple[list[Published], int]:
        """Examines the home's newest `limit` files between the Raft indexes `after` and `before` (both exclusive).

        Returns those of at least LEAST_OFFERED bytes, newest first, and the next `before`, which is 0 at the end.
        """
        between = "uid = ? AND version > ? AND version > 0 AND version < ?"
        (last,) = self._db.execute(
            f"SELECT version FROM inodes WHERE {between} ORDER BY version DESC LIMIT 1 OFFSET ?",
            (uid, after, before, limit - 1),
        ).fetchone() or (0,)
        return self._select(between, uid, max(after, last - 1), before), last

    def among(self, files: Sequence[int]) -> list[Published]:
        """Returns those of the inodes that are published and have at least LEAST_OFFERED bytes, newest first."""
        return self._select("id IN (SELECT value FROM json_each(?)) AND +version > 0", json.dumps(files))

    def _select(self, condition: str, *parameters: int | str) -> list[Published]:
        rows = self._db.execute(
            f"SELECT id, version, size, depth, ids FROM inodes WHERE {condition} AND size >= ? ORDER BY version DESC",
            (*parameters, LEAST_OFFERED),
        )
        return [Published(file, version, Manifest(size, depth, ids)) for file, version, size, depth, ids in rows]

    def is_current(self, uid: int, file: int, version: int) -> bool:
        """Returns whether the file is still in the home, has a name, and has this version."""
        return (
            self._db.execute(
                "SELECT 1 FROM inodes WHERE id = ? AND version = ? AND uid = ? AND nlink > 0", (file, version, uid)
            ).fetchone()
            is not None
        )
