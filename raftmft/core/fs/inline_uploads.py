"""Inline uploads: a small file whose open, content and publication are one log entry. Requires feature level 8.

Nothing is committed when an inline upload is opened. `prepare` only checks the open against the current state, and
returns the *target* to which BeginUpload would have bound it. The worker keeps the bytes in memory, and PutFile then
records the open and publishes the content through the same handlers as any other upload. If the file grows, stays open
for too long or is used in any other way, RegisterUpload makes it a live upload with the same target.

From feature level 14, a larger file of one chunk is *staged*: it is opened in the same way, its chunk is stored when it
is closed, and PublishStaged takes the place of PutFile.

Until one of these is applied, other sessions cannot know of the upload. That is why an exclusive create does not notice
it (docs/reference/uploads.md). Wherever else a live upload has an effect, the open is not inline:

- A partial upload at the name would have to be dropped or resumed.
- Rules and retention treat a file that is being overwritten differently, for example by not expiring it. The
  content of such a live upload may still be part of its entry, PublishInline.
- Inspection reads the content from the chunk store before the file is published.
- A batch waits for the uploads that are open when its marker arrives.
- The upload of a link's visitor reserves a free name.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import astuple
from functools import partial
from typing import NamedTuple

from raftmft.core.audit.kinds import TO_WRITE
from raftmft.core.command import RELEASE_0_5, Handlers, Path, TypedHandler, TypedHandlers
from raftmft.core.fs.commands import (
    BeginUpload,
    NoteOverwrite,
    PrepareOverwrite,
    Publish,
    PublishInline,
    PublishStaged,
    PutFile,
    RegisterUpload,
    UploadTarget,
)
from raftmft.core.fs.namespace import FILE_MODE, PERMISSION_BITS, Resolved
from raftmft.core.fs.uploads import Upload
from raftmft.core.fs.wiring import FsDomain
from raftmft.core.identity.access.permissions import Principal, session_of, visitor_refused
from raftmft.core.manifest import CHUNK_SIZE, ENCRYPTION_BYTES
from raftmft.core.names import path_text
from raftmft.core.outcome import Code
from raftmft.core.rules.actions.commands import EventEntryInline
from raftmft.core.state import Refuse
from raftmft.core.values import PrepareValue, PublishValue, RegisterValue
from raftmft.core.wiring import Context

MAX_INLINE_BYTES = 64 << 10
"""The size of the largest inline file. Every member writes it to its Raft log, whether or not it owns the chunk."""
MAX_STAGED_BYTES = CHUNK_SIZE - 1
"""An ordinary upload of up to this size has no full chunk to store before its close either."""
STAGED_SHARE = 64
"""A staged upload has no reservation, so it may take only this fraction of what is free in a quota."""


class Prepared(NamedTuple):
    """An open that may be inline. `max_size` is the user's limit on the size of a file in bytes, or 0 for no limit."""

    target: UploadTarget
    max_size: int


def check_length(command: PutFile | PublishInline | EventEntryInline) -> None:
    """Raises Refuse(INVALID) if the content is too large, or does not match the size in the manifest."""
    size = command.manifest.size
    if size > MAX_INLINE_BYTES or len(command.stored) not in (size, size + ENCRYPTION_BYTES):
        raise Refuse(Code.INVALID, "the content of an inline upload has the wrong length")


class InlineUploads:
    """Checks opens, and applies the commands of inline and staged uploads.

    `has_rules` returns whether any rule exists, and `is_inspected` whether an upload to a name may have to be
    inspected. `is_observed` returns whether something other than a rule must learn of the CLOSE that follows an fsync,
    and `is_awaited` whether a batch's marker would wait for an upload.
    """

    def __init__(
        self,
        context: Context,
        fs: FsDomain,
        has_rules: Callable[[], bool],
        is_inspected: Callable[[Principal, Resolved], bool],
        is_observed: Callable[[], bool] = lambda: False,
        is_awaited: Callable[[Principal, Resolved], bool] = lambda principal, resolved: False,
    ) -> None:
        self._state, self._settings, self._options, self._audit = context
        self._namespace = fs.namespace
        self._uploads = fs.uploads
        self._partials = fs.partials
        self._publish: TypedHandler[PublishValue] = fs.publisher.publish
        self._has_rules = has_rules
        self._is_inspected = is_inspected
        self._is_observed = is_observed
        self._is_awaited = is_awaited
        self.handlers: Handlers = {
            PutFile: self._put,
            RegisterUpload: self._register,
            PublishInline: self._put_live,
            PublishStaged: self._publish_staged,
            PrepareOverwrite: self._prepare_overwrite,
        }

    def publish_through(self, inner: TypedHandlers) -> Handlers:
        """Makes these commands publish through the `inner` handler of Publish. Wraps nothing."""
        self._publish = inner[Publish]
        return {}

    def prepare(self, session: int, path: Path, *, truncate: bool, mode: int | None) -> Prepared | None:
        """Checks an open with CREAT, and changes nothing. `mode` is that of a new file.

        Returns None if the open needs BeginUpload, which includes every open that would be refused.
        """
        if not self._options.uploads_are_inline:
            return None
        try:
            principal, resolved, _ = self._uploads.check_open(BeginUpload(session, path, truncate=truncate))
        except Refuse:
            return None
        if principal.is_visitor or self._is_inspected(principal, resolved) or self._is_awaited(principal, resolved):
            return None
        if resolved.inode:
            if not truncate or self._is_watched(resolved.inode):
                return None
            mode, base = self._state.db.execute(
                "SELECT mode, version FROM inodes WHERE id = ?", (resolved.inode,)
            ).fetchone()
        else:
            # Without TRUNC, the open may be an attempt to resume a file that a rule has taken (rules/actions).
            may_resume = not truncate and self._has_rules()
            if may_resume or self._partials.get(principal.uid, resolved.parent, resolved.name) is not None:
                return None
            base = 0
        profile = self._namespace.profiles.of(principal.user)
        target = UploadTarget(
            resolved.parent,
            resolved.name,
            resolved.inode,
            base,
            FILE_MODE if mode is None else mode & PERMISSION_BITS,
            path_text(resolved.path),
            profile.view.label(resolved.path),
        )
        return Prepared(target, profile.max_upload_bytes)

    def may_put_live(self, session: int, path: Path, file: int) -> bool:
        """Returns whether an upload that has truncated this file should try PublishInline if it stays small."""
        if not (file and self._options.uploads_are_inline and self._settings.level >= RELEASE_0_5):
            return False
        try:
            principal = session_of(self._state, session)
            return not self._is_inspected(principal, self._namespace.find(principal.user, path))
        except Refuse:
            return False

    def staging_limit(self, session: int, target: UploadTarget) -> int:
        """Returns the size in bytes up to which an upload may be staged, or 0."""
        row = self._state.db.execute("SELECT uid FROM inodes WHERE id = ?", (target.file or target.parent,)).fetchone()
        if self._settings.level < RELEASE_0_5 or row is None:
            return 0
        try:
            principal = session_of(self._state, session)
        except Refuse:
            return 0
        if row[0] != principal.uid and not self._state.db.execute("SELECT 1 FROM folders WHERE id = ?", row).fetchone():
            return 0  # the folder was removed
        quota = self._namespace.quota(principal, row[0])
        return min(MAX_STAGED_BYTES, quota.largest_size() // STAGED_SHARE) if quota.quota_bytes else MAX_STAGED_BYTES

    def _is_watched(self, file: int) -> bool:
        """Returns whether rules or retention may need to know that the file is open for writing."""
        return self._has_rules() or self._namespace.gate.policies.watches(file)

    # --- apply ---------------------------------------------------------------------------------------------------
    def _put(self, command: PutFile) -> PublishValue:
        """Publishes the file. A refusal leaves no trace, because the worker then registers the upload and publishes it
        in the ordinary way, which records and reports the refusal.
        """
        check_length(command)
        upload = self._opened(command.session, command.target)
        stays_live = command.goes_on and (
            self._is_watched(upload.file or upload.parent)
            or self._is_observed()
            or self._namespace.fresh.blocks.is_shared(upload.parent)
        )
        publish = Publish(
            command.session,
            upload.id,
            command.manifest,
            self._settings.placement,
            command.digest,
            command.attrs,
            goes_on=stays_live,
        )
        value = self._publish_unlisted(upload, publish)
        if not command.goes_on:
            return {}
        if publish.goes_on:
            return value | {"is_live": True}
        return value | {"mode": self._namespace.permissions(value["file"]), "is_live": False}

    def _put_live(self, command: PublishInline) -> PublishValue:
        """As with `_put`, a refusal leaves no trace."""
        check_length(command)
        if self._uploads.live(command.upload, command.session).base <= 0:  # visitors and tus have further handlers
            raise Refuse(Code.INVALID, "the upload does not replace a file")
        return self._publish_without_cleanup(
            Publish(
                command.session,
                command.upload,
                command.manifest,
                self._settings.placement,
                command.digest,
                command.attrs,
            )
        )

    def _publish_staged(self, command: PublishStaged) -> PublishValue:
        if command.manifest.size > MAX_STAGED_BYTES:
            raise Refuse(Code.INVALID, "a staged upload must be smaller than a chunk")
        upload = self._opened(command.session, command.target)
        return self._publish_unlisted(
            upload,
            Publish(command.session, upload.id, command.manifest, command.placement, command.digest, command.attrs),
        )

    def _publish_unlisted(self, upload: Upload, publish: Publish) -> PublishValue:
        return self._uploads.while_live(upload, partial(self._publish_without_cleanup, publish))

    def _publish_without_cleanup(self, publish: Publish) -> PublishValue:
        try:
            return self._publish(publish)
        except Refuse as refusal:
            raise Refuse(refusal.rejection.code, refusal.rejection.text) from None

    def _prepare_overwrite(self, command: PrepareOverwrite) -> PrepareValue:
        prepared = self.prepare(command.session, command.path, truncate=True, mode=command.mode)
        if prepared is None:
            return {}
        target = prepared.target
        self._uploads.note_overwrite(
            NoteOverwrite(command.session, target.parent, target.name, target.file, target.base, True, b"")
        )
        return {"target": list(astuple(target)), "most": prepared.max_size}

    def _register(self, command: RegisterUpload) -> RegisterValue:
        """Makes the upload live. Its rights were checked at its open, and are checked again when it is published."""
        self._uploads.check_count(command.session)
        if command.is_synced:
            upload = self._bound(session_of(self._state, command.session), command.target)
            upload = upload._replace(id=upload.base, truncate=0)
            if self._uploads.is_live(upload.id):
                raise Refuse(Code.INVALID, "the upload is already live")
        else:
            upload = self._opened(command.session, command.target)
        self._uploads.add(upload)
        return {"upload": upload.id, "file": upload.file, "placement": self._settings.placement}

    def _opened(self, session: int, target: UploadTarget) -> Upload:
        """Records the open in the audit log, and returns the upload, which is not live yet."""
        principal = session_of(self._state, session)
        self._audit.record(
            "open",
            user=principal.user,
            path=target.path,
            member=principal.member,
            address=principal.address,
            session=session,
            size=0,
            outcome=TO_WRITE,
            target=target.label,
        )
        return self._bound(principal, target)

    def _bound(self, principal: Principal, target: UploadTarget) -> Upload:
        if principal.is_visitor:  # the worker has chosen the target
            raise visitor_refused()
        file = target.file
        place = (target.parent, target.name)
        if file and self._has_rules() and self._namespace.where(file, *place) != place:
            file = 0  # a rule that was added since the open may have taken the file; see Uploads.detach
        return Upload(
            self._state.index,
            principal.session,
            principal.uid,
            *place,
            file,
            target.base,
            truncate=1,
            exclusive=0,
            append=0,
            mode=target.mode & PERMISSION_BITS,
        )
