"""Lists and discards whatever counts toward a quota without being a published file. Requires feature level 13.

From feature level 14, that includes an interrupted overwrite that has saved nothing, because its sender has a view.

The ID of each item is the Raft index that began it, so IDs of different kinds never collide. A user manages the uploads
of their own account, which include those of their links and pull jobs. An administrator manages those of a tree.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from raftmft.core.command import RELEASE_0_4, Handlers
from raftmft.core.fs.attempts import WITHOUT_BYTES
from raftmft.core.fs.commands import AdminDiscardUpload, DiscardUpload
from raftmft.core.fs.partials import EXPIRE_AFTER_MS
from raftmft.core.fs.resumable import ResumableUploads
from raftmft.core.fs.wiring import FsDomain
from raftmft.core.identity.access.permissions import reader, writer
from raftmft.core.identity.access.rights import DELETE, need
from raftmft.core.levels import RELEASE_0_5, not_yet
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse
from raftmft.core.values import RevokedValue
from raftmft.core.wiring import Context
from raftmft.immutable import immutable

UPLOADING, INTERRUPTED, PENDING = STATES = ("uploading", "interrupted", "pending")
SENDERS = ("user", "link", "pull")
MAX_LISTED = 1000
_KINDS = (
    "SELECT 'partial' AS kind, p.begun AS id, p.uid, parent, name, 0 AS file, max(p.size, coalesce(r.size, 0)) AS size,"
    " p.touched_ms, p.upload, '' AS source FROM partials p LEFT JOIN reservations r USING (upload)",
    "SELECT 'resumable' AS kind, p.id, p.uid, p.parent, p.name, 0 AS file, max(p.size, coalesce(r.size, 0)) AS size, "
    "p.touched_ms, coalesce(u.id, 0) AS upload, link AS source FROM resumable p LEFT JOIN uploads u ON u.id = p.upload "
    "LEFT JOIN reservations r ON r.upload = p.upload WHERE is_complete = 0",
    "SELECT 'live' AS kind, u.id, s.uid, parent, name, u.file, size, touched_ms, upload, source FROM sessions s "
    "JOIN uploads u ON u.session = s.id JOIN reservations ON upload = u.id WHERE resumable = 0 AND saved = 0",
    "SELECT 'held' AS kind, id, gid AS uid, parent, name, 0 AS file, size, since_ms, 0 AS upload, '' AS source "
    "FROM held CROSS JOIN inodes USING (id)",
)
"""One query for each kind, with the columns of _Row."""


class _Row(NamedTuple):
    """`upload` is the live upload that writes the item, or 0. `source` is that of the sender's session."""

    kind: str
    id: int
    uid: int
    parent: int
    name: bytes
    file: int
    size: int
    touched_ms: int
    upload: int
    source: str


@immutable
class UnfinishedUpload:
    """An item of a list.

    `size` is the bytes that it has stored or reserved, and `path` is escaped as in the audit log.
    """

    id: int
    user: str
    path: str
    size: int
    state: str
    sender: str
    touched_ms: int
    expires_ms: int | None


def _select(context: Context, condition: str, value: int, after: int = 0, limit: int = 1) -> list[_Row]:
    if context.settings.level < RELEASE_0_4:
        raise Refuse(Code.CONFLICT, not_yet(RELEASE_0_4, context.settings.level))
    kinds = (*_KINDS, WITHOUT_BYTES) if context.settings.level >= RELEASE_0_5 else _KINDS
    rows = [
        _Row._make(row)
        for query in kinds
        for row in context.state.db.execute(
            f"SELECT * FROM ({query}) t WHERE {condition} AND +id > ? ORDER BY +id LIMIT ?", (value, after, limit)
        )
    ]
    return sorted(rows, key=lambda row: row.id)[:limit]


def _user_of(context: Context, row: _Row) -> str:
    """Returns the uploader's name, or "" for a pending file whose uploader was removed."""
    found = context.state.db.execute("SELECT name FROM users WHERE uid = ?", (row.uid,)).fetchone()
    return str(found[0]) if found else ""


class UnfinishedLists:
    """Returns pages of unfinished uploads in ID order. All methods raise Refuse."""

    def __init__(self, context: Context, fs: FsDomain) -> None:
        self._context = context
        self._namespace = fs.namespace
        self._browser = fs.browser

    def of_session(self, session: int, after: int, limit: int) -> list[UnfinishedUpload]:
        """Lists those of the session's user, with their paths in the user's view."""
        who = reader(self._context.state, session)
        return [
            self._item(row, self._namespace.place(who.user, *self._where(row)).text)
            for row in _select(self._context, "uid = ?", who.uid, after, limit)
        ]

    def of_tree(self, path: str, after: int, limit: int) -> list[UnfinishedUpload]:
        """Lists those in /USER or /:FOLDER. This reads those of all trees, so call it in a thread."""
        tree, view, names = self._browser.locate(path)
        if names:
            raise Refuse(Code.INVALID, f"a quota applies to a whole home or folder; give {tree}")
        in_tree = "(SELECT i.uid FROM inodes i WHERE i.id = CASE t.file WHEN 0 THEN t.parent ELSE t.file END) = ?"
        return [
            self._item(row, tree + self._namespace.place(view, *self._where(row)).text)
            for row in _select(self._context, in_tree, view.uid, after, limit)
        ]

    def _where(self, row: _Row) -> tuple[int, bytes]:
        return self._namespace.where(row.file, row.parent, row.name) or (row.parent, row.name)

    def _item(self, row: _Row, path: str) -> UnfinishedUpload:
        state = PENDING if row.kind == "held" else UPLOADING if row.upload else INTERRUPTED
        source = row.source.partition(":")[0]
        return UnfinishedUpload(
            row.id,
            _user_of(self._context, row),
            path,
            row.size,
            state,
            source if source in SENDERS else "user",
            row.touched_ms,
            row.touched_ms + EXPIRE_AFTER_MS if state == INTERRUPTED else None,
        )


class Discards:
    """Applies the commands that discard an item. `drop_pending` deletes the pending file with an ID."""

    def __init__(
        self, context: Context, fs: FsDomain, resumable: ResumableUploads, drop_pending: Callable[[int], None]
    ) -> None:
        self._context = context
        self._fs = fs
        self._resumable = resumable
        self._drop_pending = drop_pending
        self.handlers: Handlers = {DiscardUpload: self._by_user, AdminDiscardUpload: self._by_administrator}

    def _by_user(self, command: DiscardUpload) -> RevokedValue:
        who = writer(self._context.state, command.session)
        namespace = self._fs.namespace
        row = self._find(command.id, who.uid)
        if row.kind != "held":
            return self._discard(row, "its owner")
        rights = namespace.place(who.user, row.parent, row.name).rights
        if not namespace.fresh.may_remove(who.uid, row.id, row.name, rights):  # it was acknowledged, like a file
            need(rights, DELETE)
        self._drop_pending(row.id)
        return {}

    def _by_administrator(self, command: AdminDiscardUpload) -> RevokedValue:
        row = self._find(command.id, None)
        if row.kind == "held":
            raise Refuse(
                Code.CONFLICT,
                f"this upload is complete and awaits inspection; to delete it, run raftmft inspection drop {row.id}",
            )
        self._context.audit.admin(f"file discard {row.id}", actor=command.actor)
        return self._discard(row, "an administrator")

    def _find(self, number: int, uid: int | None) -> _Row:
        rows = _select(self._context, "id = ?", number)
        if not rows or uid not in (None, rows[0].uid):
            raise Refuse(
                Code.NOT_FOUND,
                "there is no such unfinished upload; it may have finished or been resumed, so list the uploads again",
            )
        return rows[0]

    def _discard(self, row: _Row, by: str) -> RevokedValue:
        user = _user_of(self._context, row)
        if row.kind == "resumable":
            return self._resumable.discard(row.id, user, f"the upload was discarded by {by}")
        if self._context.settings.level >= RELEASE_0_5:
            self._fs.uploads.attempts.discarded(row.uid, row.parent, row.name, row.id)
        if row.upload:  # its worker reports the failure
            self._fs.uploads.abandon(row.upload)
            return {"revoked": row.upload}
        if row.kind == "partial":
            self._fs.partials.drop(row.uid, row.parent, row.name)
        self._context.audit.record(
            "partial",
            user=user,
            size=row.size,
            outcome="discarded",
            path=self._fs.namespace.place(user, row.parent, row.name).text,
        )
        return {}
