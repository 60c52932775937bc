"""Remembers which upload is at each location, and which uploads were there before.

Locations are stored as a tree, so that renaming a directory or removing a user changes one row, however many files are
below it. Such a *move* is also logged by its source. A timeline finds the moves of its file by looking up the
directories above it (`next_move`).
"""

from __future__ import annotations

import sqlite3
from typing import NamedTuple
from zlib import crc32

MAX_CACHED_DIRECTORIES = 50_000
MAX_HISTORY = 64
"""How many of the files that were at a location are searched for a digest."""
MAX_DEPTH = 64
"""Moves of directories that are deeper than this are not looked up."""


def mark_of(digest: str | None) -> int:
    """Returns a short number that distinguishes the contents that were at one location, or 0 without a digest."""
    return crc32(digest.encode()) >> 1 if digest else 0


class FilePlace(NamedTuple):
    """A stay of a file at a location, since the Raft index `idx`. `upload` is 0 if the file's origin is unknown."""

    directory: int
    name: str
    idx: int
    upload: int
    mark: int
    is_gone: int


class Move(NamedTuple):
    """The rename of a directory, or with `target` None, the removal of a home or shared folder."""

    source: str
    no: int
    idx: int
    time: int
    user: str
    session: int | None
    target: str | None
    is_of_user: bool = False
    """Whether the rename of a user has caused it. The directory is then a home, or a {user} directory in a folder."""

    def apply(self, location: str) -> str | None:
        """Returns where a file below the source is afterwards."""
        return None if self.target is None else self.target + location[len(self.source) :]


def next_move(db: sqlite3.Connection, location: str, after_index: int, *, of_accounts: bool = False) -> Move | None:
    """Returns the first move of a directory above a location after a Raft index.

    With `of_accounts`, only the renames of users and the removals of trees count.
    """
    names = location.split("/", MAX_DEPTH)[:-1]
    rows = (
        db.execute(
            "SELECT * FROM moves WHERE source = ? AND idx > ? AND (is_of_user OR ?) ORDER BY idx LIMIT 1",
            ("/".join(names[:depth]), after_index, depth == 2 or not of_accounts),
        ).fetchone()
        for depth in range(2, len(names) + 1)
    )
    if not (moves := sorted((Move(*row) for row in rows if row), key=lambda move: move.no)):
        return None
    first = moves[0]
    for outer in moves[1:]:  # one entry renames a user's nested directories, deepest first
        if outer.is_of_user and outer.idx == first.idx and first.target:
            first = first._replace(target=outer.apply(first.target))
    return first


def follow_tree(
    db: sqlite3.Connection, location: str, after_index: int, until_index: int = 1 << 62
) -> tuple[str, bool]:
    """Returns a location after the later renames of its user, and whether its home or folder was then removed."""
    while (move := next_move(db, f"{location}/", after_index, of_accounts=True)) and move.idx < until_index:
        if (target := move.apply(location)) is None:
            return location, True
        location = target
        after_index = move.idx
    return location, False


class Places:
    """The tree. `last_directory` is the highest id in use, which the caller must store."""

    def __init__(self, db: sqlite3.Connection, last_directory: int) -> None:
        self._db = db
        self.last_directory = last_directory
        self._ids: dict[str, int] = {}

    def last(self, location: str, at_index: int = 1 << 62) -> FilePlace | None:
        """Returns the last file that had arrived at a location by a Raft index, even if it has left since."""
        directory, _, name = location.rpartition("/")
        row = self._db.execute(
            "SELECT * FROM places WHERE directory = ? AND name = ? AND idx <= ? ORDER BY idx DESC LIMIT 1",
            (self._directory(directory), name, at_index),
        ).fetchone()
        return None if row is None else FilePlace._make(row)

    def current(self, location: str) -> FilePlace | None:
        """Returns the file that is at a location."""
        place = self.last(location)
        return None if place is None or place.is_gone else place

    def with_digest(self, location: str, digest: str | None, *, is_gone: bool = False) -> FilePlace | None:
        """Returns the last file at a location that had this content. With `is_gone`, prefers one that has left."""
        directory, _, name = location.rpartition("/")
        mark = mark_of(digest)
        found = None
        for place in map(
            FilePlace._make,
            self._db.execute(
                "SELECT * FROM places WHERE directory = ? AND name = ? ORDER BY idx DESC LIMIT ?",
                (self._directory(directory), name, MAX_HISTORY),
            ),
        ):
            if place.mark == mark or not (mark and place.mark):
                if place.is_gone or not is_gone:
                    return place
                found = found or place
        return found

    def has_gone_back(self, location: str, upload: int, index: int) -> bool:
        """Returns whether an older file, as from a restore, has come to a location after an upload at a Raft index."""
        directory, _, name = location.rpartition("/")
        row = self._db.execute(
            "SELECT 1 FROM places WHERE directory = ? AND name = ? AND idx > ? AND upload < ? LIMIT 1",
            (self._directory(directory), name, index, upload),
        ).fetchone()
        return row is not None

    def put(self, location: str, index: int, upload: int, mark: int) -> None:
        """Records that a file has arrived. The caller has vacated the location."""
        directory, _, name = location.rpartition("/")
        self._db.execute(
            "INSERT OR REPLACE INTO places VALUES (?,?,?,?,?,0)",
            (self._directory(directory, create=True), name, index, upload, mark),
        )

    def update(self, place: FilePlace) -> None:
        """Stores the changed fields of a stay."""
        self._db.execute("INSERT OR REPLACE INTO places VALUES (?,?,?,?,?,?)", place)

    def vacate(self, place: FilePlace) -> None:
        """Records that a file has left."""
        self.update(place._replace(is_gone=1))

    def is_directory(self, location: str) -> bool:
        """Returns whether files are or were below a location."""
        return self._directory(location) > 0

    def move_directory(self, move: Move) -> None:
        """Renames or removes a directory. Ignores a client's rename if no file has ever been below it."""
        if (moved := self._directory(move.source)) <= 0 and move.target is not None and not move.is_of_user:
            return
        self.forget_directory(move.source)
        if move.target is not None and moved > 0:
            parent, _, name = move.target.rpartition("/")
            self._db.execute(
                "INSERT OR REPLACE INTO directories VALUES (?,?,?)", (self._directory(parent, create=True), name, moved)
            )
            self._ids.clear()
        self._db.execute("INSERT OR REPLACE INTO moves VALUES (?,?,?,?,?,?,?,?)", move)

    def forget_directory(self, location: str) -> None:
        """Removes a directory from the tree, so that a new one with its name starts empty."""
        parent, _, name = location.rpartition("/")
        self._db.execute("DELETE FROM directories WHERE parent = ? AND name = ?", (self._directory(parent), name))
        self._ids.clear()

    def _directory(self, location: str, *, create: bool = False) -> int:
        """Returns the id of a directory, or -1 if it is unknown. The root, "", is 0."""
        if (directory := self._ids.get(location)) is not None:
            return directory
        directory = 0
        for name in location.split("/")[1:]:
            row = self._db.execute(
                "SELECT id FROM directories WHERE parent = ? AND name = ?", (directory, name)
            ).fetchone()
            if row is None and not create:
                return -1
            if row is None:
                self.last_directory += 1
                row = (self.last_directory,)
                self._db.execute("INSERT INTO directories VALUES (?,?,?)", (directory, name, *row))
            directory = row[0]
        if len(self._ids) >= MAX_CACHED_DIRECTORIES:
            self._ids.clear()
        self._ids[location] = directory
        return directory
