"""Rolls back an FTP upload that was announced to come in blocks (blocks.py), after one of them has failed.

If the name was new, the acknowledged blocks become the sender's partial upload. Otherwise they go to the trash, and the
file gets its old content and version back from `ftp_replaced`. Both results look like an interrupted single transfer.

A block can fail in the middle of any handler, even one that is removing its file or its user. The state machine
therefore runs the rollback after the handler, in the same entry. If it is refused, the file stays a fragment.
"""

from __future__ import annotations

from typing import NamedTuple

from raftmft.core.audit.kinds import RESTORED
from raftmft.core.audit.log import AuditWriter
from raftmft.core.fs import origins
from raftmft.core.fs.admission import Admission, Version, VersionSource
from raftmft.core.fs.blocks import FRAGMENT, NEW_NAME, RESUMABLE_MS, Sent
from raftmft.core.fs.namespace import FILE, PERMISSION_BITS, Namespace
from raftmft.core.fs.uploads import Uploads
from raftmft.core.identity.access.permissions import Quota
from raftmft.core.manifest import Manifest
from raftmft.core.names import path_text
from raftmft.core.retention.enforcement.minimum_periods import MinimumPeriod, Reason
from raftmft.core.state import State

ROLLED_BACK = "rolled back: "
"""It is part of the stored format, and cannot be reworded."""


class Replaced(NamedTuple):
    """The content that a first block has replaced. `since_ms` and `author` are from its row in `ages`, if any."""

    version: int
    mtime: int
    digest: str
    size: int
    depth: int
    ids: bytes
    since_ms: int | None
    author: int | None


class BlockRollback:
    """Takes fragments off their names."""

    def __init__(self, state: State, namespace: Namespace, uploads: Uploads, audit: AuditWriter) -> None:
        self._state = state
        self._namespace = namespace
        self._uploads = uploads
        self._audit = audit
        self._blocks = namespace.fresh.blocks
        self._gate = namespace.gate
        self._admission = Admission(state, namespace)
        self._blocks.on_release = self._released

    def run(self, file: int) -> None:
        """Rolls back a file of `Blocks.failed`, unless it has changed. Raises Protected under a hold or write-once."""
        namespace = self._namespace
        db = self._state.db
        sent = self._blocks.of_file(file)
        if sent is None or sent.state != FRAGMENT or namespace.lookup(sent.parent, sent.name) != (file, FILE):
            return
        tree = namespace.tree_of(file)
        row = db.execute(
            "SELECT version, mtime, digest, size, depth, ids, since_ms, author FROM ftp_replaced "
            "WHERE id = ? AND tree = ?",
            (sent.undo, tree),
        ).fetchone()
        old = None if row is None else Replaced._make(row)
        if old is None and sent.undo != NEW_NAME:
            return
        self._gate.check(file)
        (user,) = db.execute("SELECT name FROM users WHERE uid = ?", (sent.uid,)).fetchone() or ("",)
        quota = self._admission.quota(tree)
        location = self._gate.policies.path_of(tree) + path_text(self._gate.path_of(file))
        has_no_trash = namespace.profiles.is_private(location) and not self._gate.policies.is_level_16
        fate = "deleted" if has_no_trash else "in the trash"
        result = self._unpublish(sent, user, quota, fate) if old is None else self._restore(sent, old, quota, fate)
        self._blocks.rolled_back(sent)
        namespace.fresh.forget(file)
        self._audit.record(
            "partial",
            user=user or None,
            session=sent.session,
            size=sent.size,
            target=location if tree < 0 else None,
            path=namespace.place(user, sent.parent, sent.name).text if user else location,
            outcome=f"{ROLLED_BACK}a later block has failed; {result}",
        )
        if old is not None and namespace.is_current(file, old.version):
            self._audit.record(
                "retention",
                path=location,
                target=location,
                size=old.size,
                digest=old.digest,
                outcome=f"{RESTORED} version {old.version}",
            )

    def _released(self) -> None:
        self._namespace.releases += 1

    def _unpublish(self, sent: Sent, user: str, quota: Quota, fate: str) -> str:
        if not (user and sent.size) or self._uploads.is_written(sent.file):  # a resume could mix two uploads
            self._trash(sent, quota)
            self._remove(sent)
            return f"the blocks are {fate}"
        mode, *content = self._state.db.execute(
            f"SELECT mode & {PERMISSION_BITS}, size, depth, ids FROM inodes WHERE id = ?", (sent.file,)
        ).fetchone()
        self._remove(sent)
        self._uploads.partials.put(sent.uid, sent.parent, sent.name, sent.version, Manifest(*content), mode, None)
        self._uploads.partials.release(sent.version)
        return "the blocks are a partial upload"

    def _restore(self, sent: Sent, old: Replaced, quota: Quota, fate: str) -> str:
        self._trash(sent, quota)
        self._gate.reverting(sent.file, old.version, sent.undo, old.since_ms, old.author)
        tree, mode, atime = self._state.db.execute(
            f"SELECT uid, mode & {PERMISSION_BITS}, atime FROM inodes WHERE id = ?", (sent.file,)
        ).fetchone()
        version = Version(
            VersionSource(origins.ROLLBACK),
            tree,
            sent.name,
            Manifest(old.size, old.depth, old.ids),
            old.digest,
            mode=mode,
            atime=atime,
            mtime=old.mtime,
            file=sent.file,
            replaced_bytes=sent.size,
        )
        self._admission.store(version, reverts_to=old.version)
        # Other uploads may have used the old file's space. One file may exceed the quota, but not any number of them.
        if old.size > sent.size and 0 < quota.quota_bytes < quota.used_bytes - sent.size:
            self._gate.protect(sent.file, sent.parent, sent.name, MinimumPeriod(RESUMABLE_MS, Reason.INTERRUPTED))
            self._remove(sent)
            return f"the blocks and the old content are {fate}, because other files exceed the quota"
        self._uploads.overwrites.rolled_back(sent.uid, sent.session, sent.version, sent.file, sent.parent, sent.name)
        return f"the old content is back, and the blocks are {fate}"

    def _trash(self, sent: Sent, quota: Quota) -> None:
        """Keeps the blocks. Trash uses no quota, so they are not protected once it is larger than the quota."""
        is_full = 0 < quota.quota_bytes < self._gate.policies.ensure_over(sent.file).kept_bytes
        minimum = MinimumPeriod(0 if is_full else RESUMABLE_MS, Reason.INTERRUPTED)
        self._gate.protect(sent.file, sent.parent, sent.name, minimum)

    def _remove(self, sent: Sent) -> None:
        self._uploads.detach(sent.file, sent.parent, sent.name)
        self._namespace.unlink(sent.parent, sent.name, sent.file, is_saved=True)
        self._namespace.changed(sent.parent)
