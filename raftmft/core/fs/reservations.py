"""Reservations: the parts of a quota that uploads in progress hold. Requires feature level 13.

An overwrite, a PUT and the bytes after a gap have no checkpoint that would be charged. In a tree with a quota, a worker
therefore stores only what a ReserveSpace has allowed (files/write/reservation.py). A reservation has two parts:

- The upload *holds* the size that it has reached or announced. That counts toward the quota for all other operations,
  except for what is charged already: its checkpoint, and the file that it replaces. Only one upload at a time may use
  the space of a file.
- It may write some *headroom* beyond that, so that it need not ask for each write. Headroom is only a guess, and should
  not fail other uploads that fit. The headroom of all uploads may therefore exceed the quota by MAX_SLACK_BYTES in
  total, and each grant is a fraction of what is left.

A refusal ends the upload in the same entry, so the others can continue with its space. Triggers (tables.py) delete a
reservation with its upload, follow the checkpoint and the replaced file, and maintain the sums of each tree.

Between the requests of a resumable overwrite, an *idle* reservation remains. It holds nothing, and only keeps the
checkpoint and the old file from counting both. The next upload that replaces the file takes that space over.
"""

from __future__ import annotations

from functools import partial

from raftmft.core.command import RELEASE_0_4, Handlers
from raftmft.core.fs.admission import Space, check_space
from raftmft.core.fs.commands import ReserveSpace
from raftmft.core.fs.namespace import FILE, Namespace
from raftmft.core.fs.uploads import Upload, Uploads
from raftmft.core.identity.access.permissions import Principal, session_of, writer
from raftmft.core.manifest import MAX_FILE_SIZE
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse
from raftmft.core.values import ReserveValue
from raftmft.core.wiring import Context

MAX_SLACK_BYTES = 16 << 20
"""A smaller quota has a slack of its own size."""
FIRST_HEADROOM_BYTES = 4 << 20
USUAL_HEADROOM_BYTES = 8 << 20
MAX_HEADROOM_BYTES = 256 << 20
USUAL_SHARE = 16
"""Up to USUAL_HEADROOM_BYTES, a grant is at most the spare bytes divided by this."""
LARGE_SHARE = 256
"""Above USUAL_HEADROOM_BYTES, a grant is at most the spare bytes divided by this."""
MAX_EARLIER_ATTEMPTS = 16
_IDLE = "FROM reservations WHERE file = +? AND file > 0 AND upload NOT IN (SELECT id FROM uploads)"


def _headroom(size: int, spare_bytes: int) -> int:
    share = max(min(spare_bytes // USUAL_SHARE, USUAL_HEADROOM_BYTES), spare_bytes // LARGE_SHARE, 0)
    return min(share, max(size, FIRST_HEADROOM_BYTES), MAX_HEADROOM_BYTES)


class Reservations:
    """Applies ReserveSpace."""

    def __init__(self, context: Context, namespace: Namespace, uploads: Uploads) -> None:
        self._state = context.state
        self._settings = context.settings
        self._namespace = namespace
        self._uploads = uploads
        self.handlers: Handlers = {ReserveSpace: self._reserve}

    def is_required(self, number: int) -> bool:
        """Returns whether a live upload is in a tree with a quota of bytes, and must reserve its space."""
        if self._settings.level < RELEASE_0_4 or (upload := self._uploads.get(number)) is None:
            return False
        tree = self._tree_of(upload)
        return bool(tree and self._namespace.quota(session_of(self._state, upload.session), tree).quota_bytes)

    def yielding_at(self, principal: Principal, parent: int, name: bytes) -> set[int]:
        """Returns the uploads whose reservations would give way to a new upload of the session to this name."""
        if self._settings.level < RELEASE_0_4 or not self._state.cache.may_have_rows["reservations"]:
            return set()
        file, _ = self._namespace.lookup(parent, name) or (0, None)
        idle = [number for (number,) in self._state.db.execute(f"SELECT upload {_IDLE}", (file,))]
        return {*idle, *self._attempts_at(principal, parent, name)}

    def _attempts_at(self, principal: Principal, parent: int, name: bytes) -> list[int]:
        """Returns the user's uploads with reservations that a new upload to this name would make pointless.

        A client may repeat an upload before the server has noticed that its connection is lost. Visitors and pull jobs
        are other senders than the user, and an append is no repetition.
        """
        file, _ = self._namespace.lookup(parent, name) or (0, None)
        rows = self._state.db.execute(
            "SELECT u.id FROM (SELECT id, uid, session FROM uploads WHERE file = 0 AND parent = ? AND name = ? "
            "UNION ALL SELECT id, uid, session FROM uploads WHERE file = +? AND file > 0 AND truncate) u "
            "CROSS JOIN reservations r ON r.upload = u.id WHERE u.uid = ? AND NOT EXISTS (SELECT 1 FROM sessions "
            "WHERE id IN (u.session, ?) AND substr(source, 1, 5) IN ('link:', 'pull:')) ORDER BY u.id LIMIT ?",
            (parent, name, file, principal.uid, principal.session, MAX_EARLIER_ATTEMPTS),
        )
        return [number for (number,) in rows]

    def _reserve(self, command: ReserveSpace) -> ReserveValue:
        principal = writer(self._state, command.session, self._namespace.visitors.check_upload)
        upload = self._uploads.live(command.upload, principal.session)
        if not 0 <= command.unchanged <= command.size <= MAX_FILE_SIZE:
            raise Refuse(Code.INVALID, "the size of the reservation is out of range")
        try:
            return self._grant_or_supersede(command, principal, upload)
        except Refuse as refusal:
            refusal.cleanup = partial(self._uploads.abandon, upload.id)
            raise

    def _grant_or_supersede(self, command: ReserveSpace, principal: Principal, upload: Upload) -> ReserveValue:
        """Ends earlier attempts if the upload needs their space. If that does not help, the refusal undoes it."""
        try:
            return self._grant(command, principal, upload)
        except Refuse as refusal:
            where = self._namespace.where(upload.file, upload.parent, upload.name) or (upload.parent, upload.name)
            earlier = [number for number in self._attempts_at(principal, *where) if number < upload.id]
            if refusal.rejection.code != Code.QUOTA or not earlier or (upload.file and not upload.truncate):
                raise
        for number in earlier:
            self._uploads.abandon(number)
        return self._grant(command, principal, upload) | {"revoked": earlier[-1]}

    def _grant(self, command: ReserveSpace, principal: Principal, upload: Upload) -> ReserveValue:
        db = self._state.db
        if not (tree := self._tree_of(upload)):
            raise Refuse(Code.NOT_FOUND, "the directory was removed while the file was being written")
        (promised,) = db.execute("SELECT allowed FROM reservations WHERE upload = ?", (upload.id,)).fetchone() or (0,)
        db.execute("DELETE FROM reservations WHERE upload = ?", (upload.id,))
        if upload.base < 0:
            db.execute("DELETE FROM reservations WHERE resumable = ?", (-upload.base,))
        file, replaced = self._take_replaced(upload, command.unchanged)
        quota = self._namespace.quota(principal, tree)
        if not quota.quota_bytes:
            return {"allowed": MAX_FILE_SIZE}
        saved = self._saved_bytes(upload)
        size = max(command.size, saved)
        (headroom,) = db.execute("SELECT headroom FROM reserved_trees WHERE tree = ?", (tree,)).fetchone() or (0,)
        slack_left = min(quota.quota_bytes, MAX_SLACK_BYTES) - headroom
        if size > promised:
            quota = quota._replace(reserved_bytes=quota.reserved_bytes + max(0, -slack_left))
            slack_left = max(0, slack_left)
        check_space(Space(quota, size, saved=saved, replaced=replaced))
        free_bytes = quota.largest_size(saved=saved, replaced=replaced) - size
        granted = size if command.is_announced else size + min(free_bytes, _headroom(size, free_bytes + slack_left))
        allowed = max(granted, promised)  # the worker has continued to write up to the earlier promise
        db.execute(
            "INSERT INTO reservations VALUES (?,?,?,?,?,?,?,?,?)",
            (upload.id, tree, size, allowed, saved, max(0, -upload.base), replaced, file, self._state.now_ms),
        )
        return {"allowed": allowed}

    def _tree_of(self, upload: Upload) -> int:
        """Returns the tree in which the upload would be published, or 0 if its directory or tree was removed."""
        row = self._state.db.execute(
            "SELECT uid FROM inodes i WHERE id = ? AND (uid = ? OR EXISTS (SELECT 1 FROM folders WHERE id = i.uid))",
            (upload.file or upload.parent, upload.uid),
        ).fetchone()
        return int(row[0]) if row else 0

    def _saved_bytes(self, upload: Upload) -> int:
        row = self._state.db.execute(
            "SELECT size FROM partials WHERE upload = +? AND upload > 0 UNION ALL "
            "SELECT size FROM resumable WHERE id = ?",
            (upload.id, -upload.base),
        ).fetchone()
        return int(row[0]) if row else 0

    def _take_replaced(self, upload: Upload, unchanged: int) -> tuple[int, int]:
        """Returns the file whose space only this upload may use, or 0, and the bytes of a file that it need not hold.

        Any number of uploads may share the `unchanged` beginning of a file, because they do not store it again.
        """
        db = self._state.db
        file = upload.file
        if not file and not upload.exclusive:
            file, _ = self._namespace.lookup(upload.parent, upload.name) or (0, None)
        row = db.execute("SELECT size FROM inodes WHERE id = ? AND kind = ? AND nlink > 0", (file, FILE)).fetchone()
        if row is None:
            return 0, 0
        if unchanged:
            return 0, min(unchanged, row[0])
        db.execute(f"DELETE {_IDLE}", (file,))
        if db.execute("SELECT 1 FROM reservations WHERE file = +? AND file > 0", (file,)).fetchone():
            return 0, 0
        return file, row[0]
