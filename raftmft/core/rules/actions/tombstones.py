"""Tombstones: what a sender still sees of a fresh upload that a rule has moved or deleted.

A client that checks its upload after CLOSE must find it, or it reports a failure and sends the file again. So STAT,
SETSTAT and checksum requests by the sender are answered from the tombstone. A tombstone is in no listing, counts in no
quota, is not in the way of a new upload, and cannot be downloaded. It keeps its content from being deleted.

Clients with connection pools check through another session, so a tombstone is for the user. It lasts until GRACE_MS
after the upload, or SHORT_GRACE_MS once the uploading session has ended: the next job should see the folder as it is.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from raftmft.core.command import Handlers, Path
from raftmft.core.fs.namespace import FILE, Entry, Namespace, Resolved, entry_of
from raftmft.core.identity.access.rights import WRITE
from raftmft.core.rules.actions.commands import TombstonesExpire
from raftmft.core.state import Refuse, State

GRACE_MS, SHORT_GRACE_MS = 30_000, 10_000
EXPIRE_AT_ONCE = 10_000
_COLUMNS = "uid, parent, name, file, version, mode, atime, mtime, size, depth, ids, digest"
_VALID = ("abs(:now - since_ms) < CASE WHEN EXISTS (SELECT 1 FROM sessions WHERE id = session) THEN :grace "
          "ELSE :short_grace END")
_EXPIRED = "since_ms <= ?1 - ?2 OR since_ms >= ?1 + 2 * ?2"


class Tombstone(NamedTuple):
    """`parent` and `name` are where the sender put the file; the rest is its inode as it was there."""

    uid: int
    parent: int
    name: bytes
    file: int
    version: int
    mode: int
    atime: int
    mtime: int
    size: int
    depth: int
    ids: bytes
    digest: str

    @property
    def entry(self) -> Entry:
        """The answer to the sender's STAT."""
        inode = (self.file, FILE, self.mode, 0, 0, self.atime, self.mtime, self.size, 1, self.version)
        return entry_of(inode, self.uid)


class Tombstones:
    """Reads take the time as an argument, since the state's time stands still on an idle cluster."""

    def __init__(self, state: State, namespace: Namespace) -> None:
        self._state, self._namespace, self._fresh = state, namespace, namespace.fresh
        self.handlers: Handlers = {TombstonesExpire: self.expire}

    def at(self, user: str, path: Path, now_ms: int) -> tuple[Tombstone, Resolved] | None:
        """The user's tombstone where a path leads, whatever else is there by now."""
        if self.is_empty():
            return None
        try:
            spot = self._namespace.find(user, path)
        except Refuse:
            return None
        tombstone = self._one("parent = :parent AND name = :name", now=now_ms, uid=self._namespace.view(user).uid,
                            parent=spot.parent, name=spot.name)
        return (tombstone, spot) if tombstone is not None and spot.rights & WRITE else None

    def of_file(self, uid: int, file: int) -> Tombstone | None:
        """The user's tombstone for a file that it still has open."""
        return None if self.is_empty() else self._one("file = :file", now=self._state.stamp_ms, uid=uid, file=file)

    def is_empty(self) -> bool:
        """Whether there is none, valid or not."""
        return not self._fresh.is_on or self._state.db.execute("SELECT 1 FROM tombstones LIMIT 1").fetchone() is None

    def has_expired(self, now_ms: int) -> bool:
        """Whether TombstonesExpire would delete any."""
        return self._fresh.is_on and self._state.db.execute(
            f"SELECT 1 FROM tombstones WHERE {_EXPIRED} LIMIT 1", (now_ms, GRACE_MS)).fetchone() is not None

    # --- apply ---------------------------------------------------------------------------------------------------
    def add(self, file: int, parent: int, name: bytes) -> None:
        """A rule is about to take the file from this name. Does nothing unless it has just been uploaded."""
        fresh = self._fresh.get(file)
        if fresh is not None and fresh.uid > 0 and self._state.stamp_ms - fresh.since_ms < GRACE_MS:
            self._state.db.execute(
                f"INSERT OR REPLACE INTO tombstones ({_COLUMNS}, tree, session, since_ms) SELECT ?, ?, ?, id, version, "
                "mode, atime, mtime, size, depth, ids, digest, uid, ?, ? FROM inodes WHERE id = ?",
                (fresh.uid, parent, name, fresh.session, fresh.since_ms, file))

    def set(self, tombstone: Tombstone, columns: dict[str, Any]) -> None:
        """Changes its mode or times."""
        for column, value in columns.items():
            self._state.db.execute(f"UPDATE tombstones SET {column} = ? WHERE uid = ? AND parent = ? AND name = ?",
                                   (value, *tombstone[:3]))

    def drop(self, tombstone: Tombstone) -> None:
        """The sender has removed or renamed what is at its name."""
        self._state.db.execute("DELETE FROM tombstones WHERE uid = ? AND parent = ? AND name = ?", tombstone[:3])

    def expire(self, command: TombstonesExpire) -> dict[str, Any]:
        """Applies TombstonesExpire."""
        self._state.db.execute(
            "DELETE FROM tombstones WHERE (uid, parent, name) IN (SELECT uid, parent, name FROM tombstones "
            f"WHERE {_EXPIRED} ORDER BY since_ms, uid, parent, name LIMIT ?3)",
            (command.now_ms, GRACE_MS, EXPIRE_AT_ONCE))
        return {}

    def _one(self, where: str, **values: int | bytes) -> Tombstone | None:
        row = self._state.db.execute(
            f"SELECT {_COLUMNS} FROM tombstones WHERE uid = :uid AND {where} AND {_VALID} "
            "ORDER BY parent, name LIMIT 1",
            {**values, "grace": GRACE_MS, "short_grace": SHORT_GRACE_MS}).fetchone()
        return None if row is None else Tombstone._make(row)
