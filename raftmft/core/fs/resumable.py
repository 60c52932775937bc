"""Resumable uploads: uploads that a client identifies by a key, and continues in any session. Requires level 11.

A partial upload (partials.py) is found by its name, so it cannot exist beside a published file. A resumable upload is
found by its key. It has a row of its own with its checkpoint, and is invisible to every operation that takes a path. It
is bound to a directory and a name, and replaces whatever file has that name when its last byte arrives.

Each request that sends bytes gets a *writer*: an ordinary live upload (uploads.py) that refers to the row. It stores
chunks, checkpoints and publishes with the ordinary commands, so inspection, rules and retention apply unchanged. A new
request revokes the previous writer in the same entry, after which none of that writer's commands is accepted. No
request therefore has to wait until a failed member is declared dead.

Once the checkpoint has all bytes, writers can only publish the same content, and a new one leaves the others running.
Otherwise, a client that retries more often than an inspection takes would never let one finish.

The entry that publishes the file also marks the row as complete, and revokes the other writers. A client that has
missed the reply can thus learn the result, and the file is never published twice.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any

from raftmft.core.audit.kinds import TO_WRITE, UPLOAD_FAILED, Failure
from raftmft.core.command import (
    RELEASE_0_4,
    WEB_ACCESS,
    Attrs,
    Handlers,
    TypedCommand,
    TypedHandler,
    TypedHandlers,
)
from raftmft.core.fs.admission import Space, check_name, check_size, check_space
from raftmft.core.fs.attributes import check_attrs
from raftmft.core.fs.commands import (
    BeginUpload,
    Checkpoint,
    Publish,
    ResumableCreate,
    ResumableDelete,
    ResumableOpen,
    ResumablePut,
    ResumableRevoke,
    ResumableSpec,
)
from raftmft.core.fs.inline_uploads import MAX_INLINE_BYTES
from raftmft.core.fs.namespace import FILE, FILE_MODE, EntryLocation, Resolved
from raftmft.core.fs.resumable_store import Resumable, ResumableOwner, ResumableStore
from raftmft.core.fs.uploads import Upload
from raftmft.core.fs.wiring import FsDomain
from raftmft.core.identity.access.permissions import Principal, reader, session_of, writer
from raftmft.core.identity.access.rights import WRITE, need
from raftmft.core.manifest import EMPTY, ENCRYPTION_BYTES, MAX_FILE_SIZE
from raftmft.core.names import text_of
from raftmft.core.outcome import FILE_TOO_LARGE, Code
from raftmft.core.state import Refuse
from raftmft.core.values import NoValue, PublishValue, ResumableValue, RevokedValue
from raftmft.core.wiring import Context

KEY_BYTES = 16
MAX_METADATA_CHARS = 8192
MAX_UNFINISHED = 1000
"""Limits the unfinished uploads of a user. For links, see links/identities.py."""
REPLACEABLE_AFTER_MS = 3600 * 1000
"""At that limit, a new upload replaces one that has been idle for this long."""
MAX_WRITERS = 3
"""Limits the concurrent attempts to publish an upload. A further one replaces the latest."""
EXPIRE_AT_ONCE = 256
WRONG_OFFSET = "the upload is at offset"
"""Callers recognize the rejection by this replicated text, so it cannot be reworded."""


class ResumableUploads:
    """Applies the commands of resumable uploads."""

    def __init__(self, context: Context, fs: FsDomain) -> None:
        self._state, self._settings, _, self._audit = context
        self._namespace = fs.namespace
        self._uploads = fs.uploads
        self._reservations = fs.reservations
        self._store = ResumableStore(self._state)
        self._publish: TypedHandler[PublishValue] = fs.publisher.publish
        self.handlers: Handlers = {
            ResumableCreate: self._create,
            ResumablePut: self._put,
            ResumableOpen: self._open,
            ResumableRevoke: self._revoke,
            ResumableDelete: self._delete,
        }

    def wrap(
        self,
        inner: TypedHandlers,
        publishing: list[type[TypedCommand[PublishValue]]],
        is_postponed: Callable[[Any], bool],
    ) -> Handlers:
        """Wraps the handlers of Checkpoint and of the commands that publish an upload.

        `is_postponed` returns whether such a command will only tell the client to try again.
        """
        self._publish = inner[Publish]
        return {
            Checkpoint: partial(self._checkpoint, inner[Checkpoint]),
            **{kind: partial(self._finish, inner[kind], is_postponed) for kind in publishing},
        }

    # --- queries for the node. They raise Refuse, and change nothing. ----------------------------------------------
    def find(self, session: int, key: bytes) -> Resumable:
        """Returns the upload that the session may continue under this key."""
        row = self._store.get(self._owner(reader(self._state, session, self._check_visitor)), key)
        if row is None:
            raise missing()
        return row

    def is_growing(self, row: Resumable) -> bool:
        """Returns whether a writer may still change the upload's offset."""
        return row.offset != row.length and bool(self._store.writers(row))

    def check_open(self, command: ResumableOpen) -> tuple[Principal, Resumable, EntryLocation]:
        """Checks that a request may continue an unfinished upload. Returns the row with the request's length."""
        row = self.find(command.session, command.key)
        principal = writer(self._state, command.session, self._check_visitor)
        if row.is_complete or command.offset != row.offset:
            raise Refuse(Code.CONFLICT, f"{WRONG_OFFSET} {row.offset}; continue from there")
        if command.length is not None:
            if row.length not in (None, command.length) or command.length < row.size:
                raise Refuse(Code.INVALID, "the length contradicts what this upload has received or was told before")
            row = row._replace(length=command.length)
        return principal, row, self._check_size(principal, row, row.size if row.length is None else row.length)

    def check_new(self, session: int, spec: ResumableSpec) -> tuple[Principal, Resolved]:
        """Checks everything about a new upload except for its size."""
        if len(spec.key) != KEY_BYTES or len(spec.metadata) > MAX_METADATA_CHARS or (spec.length or 0) < 0:
            raise Refuse(Code.INVALID, "the key, length or metadata of the upload is malformed")
        check_attrs(Attrs(mtime=spec.mtime), uid=0, gid=0)
        if (who := session_of(self._state, session)).is_visitor:
            spec = replace(spec, path=self._namespace.visitors.free_path(who, spec.path), overwrite=False)
        principal, resolved, is_own = self._uploads.check_open(
            BeginUpload(session, spec.path, truncate=True, exclusive=not spec.overwrite)
        )
        if resolved.kind == FILE:
            if not spec.overwrite:
                raise Refuse(Code.EXISTS, f"{text_of(resolved.name)} exists")
            self._namespace.gate.check(resolved.inode, finisher=principal.uid if is_own else 0, discards=True)
        return principal, resolved

    def check_put(self, session: int, spec: ResumableSpec) -> tuple[Principal, Resolved]:
        """Like `check_new`, and also checks the size."""
        principal, resolved = self.check_new(session, spec)
        self._check_size(principal, self._row_for(principal, self._owner(principal), resolved, spec), spec.length or 0)
        return principal, resolved

    # --- apply -----------------------------------------------------------------------------------------------------
    def _create(self, command: ResumableCreate) -> ResumableValue:
        principal = writer(self._state, command.session, self._check_visitor)
        owner = self._owner(principal)
        if (row := self._store.get(owner, command.spec.key)) is not None:  # the client has repeated its request
            if row.is_complete:
                return self._value(row)
            return self._open(ResumableOpen(command.session, row.key, row.size, None))
        principal, resolved = self.check_new(command.session, command.spec)
        row = self._new_row(principal, owner, resolved, command.spec)
        self._limit_unfinished(principal, owner)
        place = self._admit(principal, owner, row)
        self._store.add(row)
        self._record_open(principal, place, 0)
        return self._begin_writer(principal, row) if command.has_content else self._value(row)

    def _put(self, command: ResumablePut) -> ResumableValue:
        """Publishes a small file. A refusal leaves no trace, because the worker then uses ResumableCreate."""
        size = command.manifest.size
        if (
            size > MAX_INLINE_BYTES
            or size != command.spec.length
            or len(command.stored) not in (size, size + ENCRYPTION_BYTES)
        ):
            raise Refuse(Code.INVALID, "the content of an inline upload has the wrong length")
        try:
            principal, resolved = self.check_new(command.session, command.spec)
            owner = self._owner(principal)
            if self._store.get(owner, command.spec.key) is not None:
                raise Refuse(Code.CONFLICT, "the upload exists")
            row = self._new_row(principal, owner, resolved, command.spec)
            self._record_open(principal, self._namespace.place(principal.user, row.parent, row.name), 0)
            publish = Publish(
                command.session,
                row.id,
                command.manifest,
                self._settings.placement,
                command.digest,
                Attrs(atime=row.mtime, mtime=row.mtime),
            )
            self._uploads.while_live(self._writer_of(principal, row), lambda: self._publish(publish))
        except Refuse as refusal:
            raise Refuse(refusal.rejection.code, refusal.rejection.text) from None
        row = row._replace(is_complete=1, parent=0, name=b"")
        self._store.add(row)
        self._store.limit_completed(owner)
        return self._value(row)

    def _open(self, command: ResumableOpen) -> ResumableValue:
        principal, row, place = self.check_open(command)
        if row.session != principal.session:
            self._record_open(principal, place, row.size)
        revoked = self._end_writers(row, keep=MAX_WRITERS - 1 if row.size == row.length else 0)
        value = self._begin_writer(principal, row)
        return value | {"revoked": revoked} if revoked else value

    def _revoke(self, command: ResumableRevoke) -> ResumableValue:
        row = self.find(command.session, command.key)
        value = self._value(row)
        revoked = self._end_writers(row) if self.is_growing(row) else 0
        return value | {"revoked": revoked} if revoked else value

    def _delete(self, command: ResumableDelete) -> RevokedValue:
        row = self.find(command.session, command.key)
        principal = reader(self._state, command.session, self._check_visitor)
        failure = Failure("error", "the client cancelled the upload") if command.is_cancelled else None
        return self._drop(row._replace(session=principal.session, address=principal.address), principal.user, failure)

    def _checkpoint(self, inner: TypedHandler[NoValue], command: Checkpoint) -> NoValue:
        upload = self._uploads.get(command.upload)
        if upload is None or upload.base >= 0:
            return inner(command)
        principal = writer(self._state, command.session, self._check_visitor)
        self._uploads.live(upload.id, principal.session)
        self._uploads.check_content(command.manifest, command.placement, is_checkpoint=True)
        row = self._row_of(upload)
        size = command.manifest.size
        if size < row.size or (row.length is not None and size > row.length):
            raise Refuse(Code.INVALID, "a resumable upload only grows, and only up to its length")
        self._check_size(principal, row, size)
        self._store.set_content(row, command.manifest)
        if principal.is_visitor:
            self._namespace.visitors.check_unfinished(principal)
        return {}

    def _finish(
        self, inner: TypedHandler[PublishValue], is_postponed: Callable[[Any], bool], command: Any
    ) -> PublishValue:
        """Completes the upload if its writer publishes it, or leaves it pending inspection."""
        # A writer outlives its row only if its directory or its link is gone, and `inner` then refuses it.
        if (
            self._settings.level < WEB_ACCESS
            or not self._state.cache.may_have_rows["resumable"]
            or (upload := self._uploads.get(command.upload)) is None
            or upload.base >= 0
        ):
            return inner(command)
        row = self._row_of(self._uploads.live(upload.id, command.session))
        if command.manifest.size != row.length or command.goes_on:
            raise Refuse(Code.INVALID, "a resumable upload is published only when it has reached its length")
        if is_postponed(command):
            return inner(command)  # only the writer ends, and the upload keeps its checkpoint
        self._store.complete(row)  # first, so that its bytes do not count twice toward the quota
        value = inner(command)
        self._end_writers(row)
        if "refused" in value:
            self._store.delete(row)
        else:
            self._store.limit_completed(ResumableOwner(row.uid, row.link))
        return value

    def expire(self) -> bool:
        """Deletes up to EXPIRE_AT_ONCE expired uploads. Returns True if there may be more."""
        rows = self._store.expired(EXPIRE_AT_ONCE)
        for row in rows:
            (user,) = self._state.db.execute("SELECT name FROM users WHERE uid = ?", (row.uid,)).fetchone()
            self._drop(row, user, Failure("connection lost", "the upload was not resumed, and has expired"))
        return len(rows) == EXPIRE_AT_ONCE

    def abandon(self, owner: ResumableOwner, key: bytes, why: str) -> None:
        """Deletes an upload that nobody will continue, if it exists, and records it as failed."""
        if (row := self._store.get(owner, key)) is not None:
            (user,) = self._state.db.execute("SELECT name FROM users WHERE uid = ?", (row.uid,)).fetchone()
            self._drop(row, user, Failure("conflict", why))

    def discard(self, number: int, user: str, why: str) -> RevokedValue:
        """Deletes the user's upload with this ID, revokes its writer, and records it as failed."""
        if (row := self._store.by_id(number)) is None:
            raise missing()
        return self._drop(row, user, Failure("error", why))

    # --- helpers ---------------------------------------------------------------------------------------------------
    def _check_visitor(self, principal: Principal) -> None:
        self._namespace.visitors.check_upload(principal)

    def _owner(self, principal: Principal) -> ResumableOwner:
        (source,) = self._state.db.execute("SELECT source FROM sessions WHERE id = ?", (principal.session,)).fetchone()
        return ResumableOwner(principal.uid, source if source.startswith(("link:", "pull:")) else "")

    def _new_row(
        self, principal: Principal, owner: ResumableOwner, resolved: Resolved, spec: ResumableSpec
    ) -> Resumable:
        if principal.is_visitor:
            self._namespace.sent_names.put(resolved.parent, resolved.name, spec.path[-1:])
        return self._row_for(principal, owner, resolved, spec)

    def _row_for(
        self, principal: Principal, owner: ResumableOwner, resolved: Resolved, spec: ResumableSpec
    ) -> Resumable:
        return Resumable(
            self._state.index,
            *owner,
            spec.key,
            resolved.tree,
            resolved.parent,
            resolved.name,
            spec.length,
            int(spec.overwrite and not principal.is_visitor),
            spec.mtime,
            spec.metadata,
            is_complete=0,
            size=0,
            depth=0,
            ids=EMPTY.ids,
            version=0,
            upload=0,
            session=principal.session,
            address=principal.address,
            touched_ms=self._state.now_ms,
        )

    def _limit_unfinished(self, principal: Principal, owner: ResumableOwner) -> None:
        if principal.is_visitor and self._settings.level >= RELEASE_0_4:
            oldest = self._store.by_id(
                self._namespace.visitors.add_resumable(principal, self._state.now_ms - REPLACEABLE_AFTER_MS)
            )
        else:
            oldest = self._store.least_recent(owner) if self._store.unfinished(owner) >= MAX_UNFINISHED else None
        if oldest is None:
            return
        if self._state.now_ms - oldest.touched_ms < REPLACEABLE_AFTER_MS:
            raise Refuse(Code.LIMIT, f"at most {MAX_UNFINISHED} uploads can be unfinished; finish or cancel some first")
        self._drop(oldest, principal.user, Failure("limit", "the upload was not resumed, and newer ones replaced it"))

    def _admit(self, principal: Principal, owner: ResumableOwner, row: Resumable) -> EntryLocation:
        """Checks the length of a new upload.

        A client that has lost an upload's URL starts over, and cannot delete what it has sent. If the quota requires
        it, the user's idle uploads to the same name are therefore dropped. The visitors of a link are different people,
        so this does not apply to them.
        """
        try:
            return self._check_size(principal, row, row.length or 0)
        except Refuse as refusal:
            if refusal.rejection.code != Code.QUOTA or owner.link:
                raise
        for earlier in self._store.at(owner, row.parent, row.name):
            if not self._store.writers(earlier):
                self._drop(earlier, principal.user, Failure("connection lost", "the client started the upload again"))
        return self._check_size(principal, row, row.length or 0)

    def _check_size(self, principal: Principal, row: Resumable, size: int) -> EntryLocation:
        """Checks that the user may write `size` bytes in all to the upload. As for any other overwrite, the size of the
        file that it will replace does not count toward the quota.
        """
        namespace = self._namespace
        place = namespace.place(principal.user, row.parent, row.name)
        need(place.rights, WRITE)
        if size > MAX_FILE_SIZE:
            raise Refuse(Code.LIMIT, f"{FILE_TOO_LARGE}: at most {MAX_FILE_SIZE} bytes")
        profile = namespace.profiles.of(principal.user)
        check_name(profile, row.name)
        check_size(profile, size)
        if principal.is_visitor:
            namespace.visitors.check_size(principal, size)
        file, kind = namespace.lookup(row.parent, row.name) or (0, None)
        replaced = namespace.content(file) if kind == FILE and row.overwrite else None
        replaced_bytes = replaced[1].size if replaced else 0
        own = {row.upload, *self._reservations.yielding_at(principal, row.parent, row.name)}
        quota = namespace.quota(principal, row.tree, own)
        check_space(Space(quota._replace(used_bytes=quota.used_bytes - replaced_bytes), size, saved=row.size))
        return place

    def _writer_of(self, principal: Principal, row: Resumable) -> Upload:
        return Upload(
            self._state.index,
            principal.session,
            principal.uid,
            row.parent,
            row.name,
            file=0,
            base=-row.id,
            truncate=1,
            exclusive=int(not row.overwrite),
            append=0,
            mode=FILE_MODE,
        )

    def _begin_writer(self, principal: Principal, row: Resumable) -> ResumableValue:
        self._uploads.check_count(principal.session)
        upload = self._writer_of(principal, row)
        self._uploads.add(upload)
        row = self._store.touch(
            row, length=row.length, upload=upload.id, session=principal.session, address=principal.address
        )
        limits = [
            self._namespace.profiles.of(principal.user).max_upload_bytes,
            self._namespace.visitors.check_size(principal, 0) if principal.is_visitor else 0,
        ]
        return self._value(row) | {
            "upload": upload.id,
            "size": row.size,
            "depth": row.depth,
            "ids": row.ids,
            "version": row.version,
            "placement": self._settings.placement,
            "most": min(filter(None, limits), default=0),
        }

    def _end_writers(self, row: Resumable, keep: int = 0) -> int:
        """Revokes all but the `keep` oldest writers. Returns the latest of those revoked, or 0.

        Only that one is notified, because the others are about to publish.
        """
        revoked = self._store.writers(row)[keep:]
        for upload in revoked:
            self._uploads.revoke(upload)
            self._namespace.releases += 1
        return revoked[-1] if revoked else 0

    def _row_of(self, upload: Upload) -> Resumable:
        if (row := self._store.by_id(-upload.base)) is None:
            raise Refuse(Code.NOT_FOUND, "the directory was removed while the file was being written")
        return row

    def _drop(self, row: Resumable, user: str, failure: Failure | None) -> RevokedValue:
        """Deletes an upload. If it is unfinished, `failure` is recorded in the audit log."""
        self._store.delete(row)
        self._namespace.releases += bool(row.size)
        if failure is not None and not row.is_complete:
            place = self._namespace.place(user, row.parent, row.name)
            self._audit.record(
                UPLOAD_FAILED,
                user=user,
                path=place.text,
                target=place.label,
                address=row.address,
                session=row.session,
                size=row.size,
                outcome=failure.text,
            )
        revoked = self._end_writers(row)
        return {"revoked": revoked} if revoked else {}

    def _record_open(self, principal: Principal, place: EntryLocation, size: int) -> None:
        self._audit.record(
            "open",
            user=principal.user,
            path=place.text,
            target=place.label,
            member=principal.member,
            address=principal.address,
            session=principal.session,
            size=size,
            outcome=TO_WRITE,
        )

    def _value(self, row: Resumable) -> ResumableValue:
        return {
            "id": row.id,
            "offset": row.offset,
            "length": row.length,
            "is_complete": bool(row.is_complete),
            "expires_ms": row.expires_ms,
        }


def missing() -> Refuse:
    """Returns the refusal for an upload that does not exist, or belongs to someone else."""
    return Refuse(Code.NOT_FOUND, "there is no such upload; it may have expired, so start it again")
