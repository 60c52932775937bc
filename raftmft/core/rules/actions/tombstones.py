"""Tombstones: records that let a sender still see a fresh upload after a rule has moved or deleted it.

A client that checks its upload after CLOSE must find the file, or it reports a failure and sends it again. The sender's
STAT, SETSTAT and checksum requests, and its listings, are therefore answered from the tombstone. A tombstone does not
count toward a quota, does not block a new upload, and cannot be downloaded. It protects its content from deletion.

A tombstone is valid until GRACE_MS after the upload, or SHORT_GRACE_MS once the uploading session has ended. Clients
with connection pools check through another session, so it applies to all sessions of the user. Size queries and
listings show it to fewer sessions, so that it cannot make the next upload look finished (wire/worker/sender_facts.py).
"""

from __future__ import annotations

from typing import Any, NamedTuple

from raftmft.core.command import Handlers, Path
from raftmft.core.fs.fresh_uploads import FRESH_MS, Fresh
from raftmft.core.fs.namespace import FILE, Namespace, Resolved, StatEntry, entry_of
from raftmft.core.identity.access.rights import READ, WRITE
from raftmft.core.rules.actions.commands import TombstonesExpire
from raftmft.core.rules.registry import Facts
from raftmft.core.rules.uploads import ENTERED_MS
from raftmft.core.state import Refuse, State

GRACE_MS = 30_000
SHORT_GRACE_MS = 10_000
EXPIRE_AT_ONCE = 10_000
_COLUMNS = "uid, parent, name, file, version, mode, atime, mtime, size, depth, ids, digest"
_VALID = (
    "abs(:now - since_ms) < CASE WHEN EXISTS (SELECT 1 FROM sessions WHERE id = session) THEN :grace "
    "ELSE :short_grace END"
)
_EXPIRED = "since_ms <= ?1 - ?2 OR since_ms >= ?1 + 2 * ?2"


class Tombstone(NamedTuple):
    """A tombstone. `uid` and `session` are the sender, and `parent` and `name` are where the file was uploaded. The
    other fields are a copy of its inode.
    """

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
    session: int

    @property
    def entry(self) -> StatEntry:
        """The answer to the sender's STAT."""
        inode = (self.file, FILE, self.mode, 0, 0, self.atime, self.mtime, self.size, 1, self.version)
        return entry_of(inode, self.uid)


class Tombstones:
    """Stores the tombstones. Queries take the time as an argument, because the state's time does not advance in an idle
    cluster.
    """

    def __init__(self, state: State, namespace: Namespace) -> None:
        self._state = state
        self._namespace = namespace
        self._fresh = namespace.fresh
        self.handlers: Handlers = {TombstonesExpire: self.expire}

    def at(self, user: str, path: Path, now_ms: int) -> tuple[Tombstone, Resolved] | None:
        """Returns the user's valid tombstone at a path, with the resolved path, even if another file is there by now.
        Returns None if there is none, or if the user lacks the write right there.
        """
        if self.is_empty():
            return None
        try:
            resolved = self._namespace.find(user, path)
        except Refuse:
            return None
        tombstone = self._one(
            "parent = :parent AND name = :name",
            now=now_ms,
            uid=self._namespace.view(user).uid,
            parent=resolved.parent,
            name=resolved.name,
        )
        return (tombstone, resolved) if tombstone is not None and resolved.rights & WRITE else None

    def of_file(self, uid: int, file: int) -> Tombstone | None:
        """Returns the user's valid tombstone for a file ID, or None. This serves requests on an open handle."""
        return None if self.is_empty() else self._one("file = :file", now=self._state.stamp_ms, uid=uid, file=file)

    def listed(
        self, uid: int, parent: int, sessions: list[int], after: bytes, limit: int, now_ms: int, *, with_waiting: bool
    ) -> list[tuple[bytes, int, int, int]]:
        """Returns (name, size, mode, mtime) of the first tombstones of live sessions in a directory, after a name.

        `with_waiting` adds their uploads that a rule is about to take. A drop box does not list those otherwise, so a
        verification would depend on whether the rule has already run.
        """
        if not self._state.cache.may_have_rows["rules"] or not self._fresh.is_on:
            return []
        selected = f"AND session IN ({', '.join(map(str, sessions))}) AND name > :after"
        query = (
            "SELECT name, size, mode, mtime FROM tombstones WHERE uid = :uid AND parent = :parent "
            f"AND abs(:now - since_ms) < :grace {selected}"
        )
        if with_waiting:
            query += (
                " UNION ALL SELECT name, size, mode, mtime FROM fresh f CROSS JOIN inodes i ON i.id = f.file "
                "AND i.version = f.version CROSS JOIN dentries d ON d.inode = f.file AND +d.parent = :parent "
                f"WHERE until_ms BETWEEN :fresh_end - :grace AND :fresh_end + :grace {selected} "
                "AND (EXISTS (SELECT 1 FROM events e WHERE e.file_version = f.version AND e.size > 0) "
                "OR EXISTS (SELECT 1 FROM events e WHERE e.file = f.file AND turn = 0 AND due_ms > 0))"
            )
        return self._state.db.execute(
            f"{query} ORDER BY name LIMIT :limit",
            {
                "uid": uid,
                "parent": parent,
                "after": after,
                "limit": limit,
                "now": now_ms,
                "fresh_end": now_ms + FRESH_MS,
                "grace": GRACE_MS,
            },
        ).fetchall()

    def is_empty(self) -> bool:
        """Returns whether there are no tombstones, including expired ones."""
        if not self._state.cache.may_have_rows["tombstones"] or not self._fresh.is_on:
            return True
        return self._state.db.execute("SELECT 1 FROM tombstones LIMIT 1").fetchone() is None

    def has_expired(self, now_ms: int) -> bool:
        """Returns whether TombstonesExpire would delete any tombstones."""
        return (
            self._fresh.is_on
            and self._state.db.execute(
                f"SELECT 1 FROM tombstones WHERE {_EXPIRED} LIMIT 1", (now_ms, GRACE_MS)
            ).fetchone()
            is not None
        )

    # --- apply ---------------------------------------------------------------------------------------------------
    def add(self, file: int, parent: int, name: bytes, facts: Facts) -> None:
        """Creates a tombstone for a file that a rule is about to move or delete, if it was uploaded, or moved into the
        rule's selection, within GRACE_MS. `facts` are those of the event.
        """
        fresh = self._mover(file, parent, name, facts) or self._fresh.get(file)
        if fresh is not None and fresh.uid > 0 and self._state.stamp_ms - fresh.since_ms < GRACE_MS:
            self._state.db.execute(
                "DELETE FROM tombstones WHERE uid = ? AND parent = ? AND name = ? "
                "AND EXISTS (SELECT 1 FROM inodes WHERE id = ?)",
                (fresh.uid, parent, name, file),
            )
            self._state.db.execute(
                f"INSERT INTO tombstones ({_COLUMNS}, tree, session, since_ms) SELECT ?, ?, ?, id, version, "
                "mode, atime, mtime, size, depth, ids, digest, uid, ?, ? FROM inodes WHERE id = ?",
                (fresh.uid, parent, name, fresh.session, fresh.since_ms, file),
            )

    def _mover(self, file: int, parent: int, name: bytes, facts: Facts) -> Fresh | None:
        """Returns the client that moved or linked the file into the selection, as if it had uploaded it then.

        A tombstone answers checksum requests, so that user must have sent the content or be allowed to read it.
        """
        namespace = self._namespace
        if ENTERED_MS not in facts or "chain" in facts or (profile := namespace.profiles.get(facts["user"])) is None:
            return None
        uid = profile.view.uid
        rights = namespace.place(profile.view, parent, name).rights
        is_first_version = namespace.maker(file) == uid and namespace.is_current(file, file)
        if rights & READ or is_first_version or self._fresh.is_sender(uid, file, rights):
            return Fresh(uid, facts["session"], uid, facts["size"], facts[ENTERED_MS])
        return None

    def set(self, tombstone: Tombstone, columns: dict[str, Any]) -> None:
        """Changes a tombstone's mode or times."""
        for column, value in columns.items():
            self._state.db.execute(
                f"UPDATE tombstones SET {column} = ? WHERE uid = ? AND parent = ? AND name = ?", (value, *tombstone[:3])
            )

    def drop(self, tombstone: Tombstone) -> None:
        """Deletes a tombstone after the sender has removed or renamed its name."""
        self._state.db.execute("DELETE FROM tombstones WHERE uid = ? AND parent = ? AND name = ?", tombstone[:3])

    def expire(self, command: TombstonesExpire) -> dict[str, Any]:
        """Applies TombstonesExpire."""
        self._state.db.execute(
            "DELETE FROM tombstones WHERE (uid, parent, name) IN (SELECT uid, parent, name FROM tombstones "
            f"WHERE {_EXPIRED} ORDER BY since_ms, uid, parent, name LIMIT ?3)",
            (command.now_ms, GRACE_MS, EXPIRE_AT_ONCE),
        )
        return {}

    def _one(self, where: str, **values: int | bytes) -> Tombstone | None:
        row = self._state.db.execute(
            f"SELECT {_COLUMNS}, session FROM tombstones WHERE uid = :uid AND {where} AND {_VALID} "
            "ORDER BY parent, name LIMIT 1",
            {**values, "grace": GRACE_MS, "short_grace": SHORT_GRACE_MS},
        ).fetchone()
        return None if row is None else Tombstone._make(row)
