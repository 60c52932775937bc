"""Partial uploads: the durable prefixes of uploads that are not published (docs/contract.md, promise 3).

There is at most one for each user, directory and name. It is never empty, and counts toward its tree's quota. Only
that of an overwrite, from feature level 13, has the name of a published file.

While its upload is live, a partial upload is that upload's last checkpoint.
Afterward, any session of the same user can resume it, until it expires EXPIRE_AFTER_MS after it was last touched.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import RELEASE_0_4
from raftmft.core.fs.namespace import Namespace
from raftmft.core.identity.access.permissions import charge
from raftmft.core.manifest import IN_PIECES, Manifest
from raftmft.core.protocols import FTPS
from raftmft.core.state import State

EXPIRE_AFTER_MS = 24 * 3600 * 1000
EXPIRE_AT_ONCE = 256


class Partial(NamedTuple):
    """A partial upload. `upload` is the live upload that owns it, or 0; `begun` is the last upload that owned it."""

    upload: int
    begun: int
    size: int
    depth: int
    ids: bytes
    mode: int


class Partials:
    """Stores the partial uploads of all users, and charges them to quotas."""

    def __init__(self, state: State, namespace: Namespace, audit: AuditWriter) -> None:
        self._state = state
        self._namespace = namespace
        self._audit = audit
        self.on_displaced: Callable[[int, int, bytes, int], None] = lambda uid, parent, name, upload: None
        """Called for a partial upload that is deleted because something else takes its name."""

    def get(self, uid: int, parent: int, name: bytes) -> Partial | None:
        """Returns the user's partial upload to a name, or None."""
        if not self._state.cache.may_have_rows["partials"]:
            return None
        row = self._state.db.execute(
            "SELECT upload, begun, size, depth, ids, mode FROM partials WHERE uid=? AND parent=? AND name=?",
            (uid, parent, name),
        ).fetchone()
        return None if row is None else Partial._make(row)

    def is_short(self, uid: int, parent: int, name: bytes) -> bool:
        """Returns whether a partial upload lacks the last byte that arrived. That is assumed below feature level 13."""
        return (
            not self._knows_short
            or self._state.db.execute(
                "SELECT 1 FROM partials WHERE uid=? AND parent=? AND name=? AND is_short", (uid, parent, name)
            ).fetchone()
            is not None
        )

    def listed(self, uid: int, parent: int, after: bytes, limit: int) -> list[tuple[bytes, int, int, int]]:
        """Returns (name, size, mode, mtime) of the user's first partial uploads in a directory, after a name. The size
        excludes the last byte that arrived.
        """
        size = "size - (NOT is_short)" if self._knows_short else "size"
        return self._state.db.execute(
            f"SELECT name, {size}, mode, touched_ms / 1000 FROM partials WHERE uid = ? AND parent = ? AND name > ? "
            "ORDER BY name LIMIT ?",
            (uid, parent, after, limit),
        ).fetchall()

    @property
    def _knows_short(self) -> bool:
        return self._namespace.profiles.catalog.level >= RELEASE_0_4

    def put(
        self, uid: int, parent: int, name: bytes, upload: int, manifest: Manifest, mode: int, before: Partial | None
    ) -> None:
        """Stores a non-empty `manifest` as the name's partial upload, owned by `upload`. `before` is the result of
        `get` for that name.
        """
        state = self._state
        if manifest.depth == IN_PIECES and before is not None and (before.upload, before.mode) == (upload, mode):
            self._update(uid, parent, name, upload, manifest)
        else:
            self._replace(uid, parent, name, upload, manifest, mode)
        if before is not None and before.upload != upload:  # an upload's own chunks stay in use until it ends
            self._namespace.releases += 1
        if self._knows_short:
            state.db.execute(
                "UPDATE partials SET is_short = EXISTS (SELECT 1 FROM uploads u JOIN sessions s ON s.id = u.session "
                "WHERE u.id = ? AND protocol = ?) WHERE uid=? AND parent=? AND name=?",
                (upload, FTPS, uid, parent, name),
            )
        charge(state, self._namespace.tree_of(parent), partial_bytes=manifest.size - (before.size if before else 0))

    def _update(self, uid: int, parent: int, name: bytes, upload: int, manifest: Manifest) -> None:
        """Has the effect of `_replace` and its triggers on the upload's own row, but writes three fewer index pages."""
        state = self._state
        state.db.execute(
            "UPDATE partials SET size=?, depth=?, ids=?, version=?, touched_ms=? WHERE uid=? AND parent=? AND name=?",
            (manifest.size, manifest.depth, manifest.ids, state.index, state.now_ms, uid, parent, name),
        )
        state.db.execute(
            "UPDATE reservations SET saved = ?1, size = max(size, ?1), allowed = max(allowed, ?1) WHERE upload = ?2",
            (manifest.size, upload),
        )

    def _replace(self, uid: int, parent: int, name: bytes, upload: int, manifest: Manifest, mode: int) -> None:
        state = self._state
        state.db.execute("DELETE FROM partials WHERE uid=? AND parent=? AND name=?", (uid, parent, name))
        state.db.execute(
            "INSERT INTO partials (uid, parent, name, upload, begun, size, depth, ids, mode, version, "
            "touched_ms) VALUES (?,?,?,?,?,?,?,?,?,?,?)",
            (
                uid,
                parent,
                name,
                upload,
                upload,
                manifest.size,
                manifest.depth,
                manifest.ids,
                mode,
                state.index,
                state.now_ms,
            ),
        )

    def take_over(self, uid: int, parent: int, name: bytes, upload: int) -> None:
        """Transfers a partial upload to the upload that resumes it."""
        self._state.db.execute(
            "UPDATE partials SET upload=?, begun=?, touched_ms=? WHERE uid=? AND parent=? AND name=?",
            (upload, upload, self._state.now_ms, uid, parent, name),
        )

    def drop(self, uid: int, parent: int, name: bytes) -> Partial | None:
        """Deletes a partial upload and frees its quota. Returns it, or None if there was none."""
        before = self.get(uid, parent, name)
        if before is not None:
            self._state.db.execute("DELETE FROM partials WHERE uid=? AND parent=? AND name=?", (uid, parent, name))
            charge(self._state, self._namespace.tree_of(parent), partial_bytes=-before.size)
            self._namespace.releases += 1
        return before

    def drop_all(self, **where: int | bytes) -> None:
        """Deletes all partial uploads that match the given values of `uid`, `parent` and `name`."""
        if not self._state.cache.may_have_rows["partials"]:
            return
        for uid, parent, name in self._state.db.execute(
            f"SELECT uid, parent, name FROM partials WHERE {' AND '.join([f'{key}=:{key}' for key in where])}", where
        ).fetchall():
            if (dropped := self.drop(uid, parent, name)) and "name" in where:
                self.on_displaced(uid, parent, name, dropped.begun)

    def move(self, uid: int, parent: int, name: bytes, new_parent: int, new_name: bytes) -> None:
        """Renames a partial upload, replacing any that the user has at the new name."""
        self.drop(uid, new_parent, new_name)
        self._state.db.execute(
            "UPDATE partials SET parent=?, name=? WHERE uid=? AND parent=? AND name=?",
            (new_parent, new_name, uid, parent, name),
        )

    def release(self, upload: int) -> int | None:
        """Detaches the partial upload from an upload that has ended, and starts its expiry period. Returns its size, or
        None if the upload has none.
        """
        row = self._state.db.execute("SELECT size FROM partials WHERE upload=+? AND upload>0", (upload,)).fetchone()
        if row is None:
            return None
        self._state.db.execute(
            "UPDATE partials SET upload=0, touched_ms=? WHERE upload=+? AND upload>0", (self._state.now_ms, upload)
        )
        return int(row[0])

    def expire(self) -> bool:
        """Deletes up to EXPIRE_AT_ONCE expired partial uploads. Returns True if there may be more."""
        rows = self._state.db.execute(
            "SELECT p.uid, p.parent, p.name, p.size, u.name FROM partials p JOIN users u ON u.uid = p.uid "
            "WHERE p.upload = 0 AND p.touched_ms <= ? ORDER BY p.touched_ms, p.uid, p.parent, p.name LIMIT ?",
            (self._state.now_ms - EXPIRE_AFTER_MS, EXPIRE_AT_ONCE),
        ).fetchall()
        for uid, parent, name, size, user in rows:
            self.drop(uid, parent, name)
            self._audit.record(
                "partial", user=user, path=self._namespace.place(user, parent, name).text, size=size, outcome="expired"
            )
        return len(rows) == EXPIRE_AT_ONCE
