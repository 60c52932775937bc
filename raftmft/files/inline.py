"""Inline uploads: small files that stay in the worker's memory until one request publishes them.

An open that creates or truncates a file is only checked by the node (core/fs/inline_uploads.py). The handle then
accepts contiguous writes and attributes by itself, and a commit or a sync sends the whole file to the node. A file
that is too large for that, but smaller than a chunk, is *staged*: its commit stores the chunk first (write/staging.py).

Everything else first *registers* the upload, which replaces its handle with an ordinary one that has the same bytes:

- a write that leaves a gap or exceeds a limit, a new size, any change after a sync, a read, a copy or a checksum;
- any operation of the login that takes a path, except for `stat`, `set_attrs` and another inline open, because the node
  must know the uploads that such an operation may affect;
- a sync of a staged upload, or a commit whose chunk is slow or cannot be stored;
- an interruption, so that a partial upload remains;
- a refusal, so that it is reported and recorded as for any other upload;
- the age of MAX_AGE_S, so that the open is audited within one second (docs/contract.md, promise 5).

A login's uploads to one file are registered in the order of their opens, which decides the one that its name shows.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from functools import partial

from blake3 import blake3

from raftmft.core.command import Attrs
from raftmft.core.fs.inline_uploads import MAX_INLINE_BYTES, MAX_STAGED_BYTES
from raftmft.core.fs.namespace import S_IFREG
from raftmft.core.manifest import EMPTY
from raftmft.errors import RaftmftError
from raftmft.files.attrs import FileAttrs
from raftmft.files.errors import Refused
from raftmft.files.handles import InlineHandle, OpenHandles, WriteHandle, WriteMode
from raftmft.files.lookup import Lookup
from raftmft.files.node_link import NodeLink
from raftmft.files.overlap import MAX_LOGIN_FILES, current_turn, may_be_same_file
from raftmft.files.paths import Path
from raftmft.files.user_session import UserSession
from raftmft.files.write.chunk_writer import ChunkWriter
from raftmft.files.write.resume_guard import OverwriteRecord, ResumeGuard
from raftmft.files.write.staging import StagedChunk
from raftmft.files.write.upload import Upload
from raftmft.wire.worker.names import Found
from raftmft.wire.worker.uploads import (
    Base,
    Begun,
    NoteOverwrite,
    Overwritten,
    PrepareUpload,
    PublishStaged,
    PutFile,
    RegisterUpload,
    StagingLimit,
)

MAX_AGE_S = 0.6
"""With the interval of `tick` and the commit, the total stays below one second."""
MAX_PER_SESSION = 256
"""Limits a login's open uploads, of any kind, up to which another one may be inline."""
MAX_WORKER_BYTES = 12 << 20
"""Limits the content of all inline and staged uploads of a worker."""
STAGING_BELOW_BYTES = 8 << 20
"""The lower limit for staged uploads, which leaves space for inline ones."""
MAX_STAGING_S = 0.4
"""If a chunk takes longer, its upload is registered meanwhile. Both share the deadline of the close."""
LOOK_AHEAD_FILES = 8
"""After this many new files in a row, the node no longer checks a login's opens both before and after the barrier."""


class InlineRegistry:
    """The inline uploads of a worker. `stored_form` returns content as it is stored, which is usually encrypted."""

    def __init__(self, link: NodeLink, writer: ChunkWriter, *, max_age_s: float = MAX_AGE_S) -> None:
        self.link = link
        self.writer = writer
        self.stored_form = writer.stored_form
        self.max_age_s = max_age_s
        self.max_staging_s = MAX_STAGING_S
        self.is_on = False
        self.bytes = 0
        self.by_session: dict[int, dict[InlineHandle, InlineUploads]] = {}
        """The handles of each `upload_group`, oldest first, with their channels. A group without any has no entry."""

    def tick(self) -> None:
        """Starts to register the uploads that have reached MAX_AGE_S. Called several times per second."""
        now_s = time.monotonic()
        for handles in self.by_session.values():
            for handle, channel in handles.items():
                # The fingerprint of an overwrite is due after half a second (write/resume_guard.py).
                is_urgent = handle.target.file and handle.size > MAX_INLINE_BYTES
                if now_s - handle.began_s >= (self.max_age_s / 2 if is_urgent else self.max_age_s):
                    channel.begin_registration(handle)


class InlineUploads:
    """The inline uploads of one channel. `new_upload` opens an upload that the node has begun."""

    def __init__(
        self,
        registry: InlineRegistry,
        lookup: Lookup,
        user: UserSession,
        handles: OpenHandles,
        new_upload: Callable[..., Upload],
    ) -> None:
        self._registry = registry
        self._lookup = lookup
        self._user = user
        self._handles = handles
        self._new_upload = new_upload

    async def open(self, path: Path, how: WriteMode, mode: int | None) -> InlineHandle | None:
        """Returns a handle, or None if the open needs an ordinary upload. Raises RaftmftError.

        An overwrite is recorded first, so that a resume cannot continue the old file even if this node dies.
        """
        registry = self._registry
        user = self._user
        if not (registry.is_on and how.write and how.create) or how.exclusive or how.append:
            return None
        open_uploads = len(user.uploads()) + len(registry.by_session.get(user.upload_group, ()))
        # Without truncation, the open may have to join another upload (sharing.py).
        if open_uploads >= (MAX_PER_SESSION if how.truncate else 1):
            return None
        prepared = await self._lookup.ask(
            PrepareUpload(
                user.id,
                path,
                how.truncate,
                mode,
                user.new_files_in_a_row < LOOK_AHEAD_FILES and not how.is_unacknowledged,
                how.follows_barrier,
                how.is_unacknowledged,
                how.checked_size,
            )
        )
        user.new_files_in_a_row = 0 if prepared is None or prepared.target.file else user.new_files_in_a_row + 1
        if prepared is None:
            return None
        if prepared.target.file and prepared.needs_note:
            await self._lookup.ask(
                NoteOverwrite(user.id, Overwritten.of(prepared.target), hides_size=True, fingerprint=b"")
            )
        if user.overlapping.used and (turn := current_turn()) is not None and not await turn.confirm(prepared.target):
            return await self.open(path, how, mode)
        handle = InlineHandle(prepared.target, path, prepared.max_size, readable=how.read)
        registry.by_session.setdefault(user.upload_group, {})[handle] = self
        return handle

    async def may_reach(self, handle: InlineHandle, size: int) -> bool:
        """Returns whether the upload may grow to this size without being registered. It waits for no other member."""
        if not handle.is_inline or size > MAX_STAGED_BYTES or 0 < handle.max_size < size:
            return False
        if size > MAX_INLINE_BYTES and handle.staging_limit is None:
            with suppress(RaftmftError):  # the registration fails for the same reason, and reports it
                handle.staging_limit = await self._lookup.ask(StagingLimit(self._user.id, handle.target))
        return handle.is_inline and size <= max(MAX_INLINE_BYTES, handle.staging_limit or 0)

    def try_write(self, handle: InlineHandle, offset: int, data: memoryview) -> bool:
        """Accepts the bytes if the upload stays inline with them. Otherwise changes nothing and returns False."""
        size = handle.size
        end = offset + len(data)
        growth = end - size if end > size else 0
        if (
            not handle.is_inline
            or handle.is_synced
            or offset > size
            or 0 < handle.max_size < end
            or self._registry.bytes + growth > MAX_WORKER_BYTES
        ):
            return False
        if end > MAX_INLINE_BYTES and (
            end > (handle.staging_limit or 0) or self._registry.bytes + growth > STAGING_BELOW_BYTES
        ):
            return False
        if end > offset:
            handle.data[offset:end] = data
            self._registry.bytes += growth
            handle.size = size + growth
            handle.touched_s = time.time()
        return True

    def try_set_attrs(self, handle: InlineHandle, attrs: FileAttrs) -> bool:
        """Keeps attributes to be published with the file. Returns False if they need an ordinary upload."""
        if handle.lock.locked():
            return False  # another channel is publishing the file, and has already sent its attributes
        uid = self._user.uid
        if not (
            handle.is_inline
            and not handle.is_synced
            and attrs.size in (None, handle.size)
            and attrs.uid in (None, uid)
            and attrs.gid in (None, uid)
        ):
            return False
        handle.attrs.update((key, value) for key, value in attrs.settable().items() if key not in ("uid", "gid"))
        return True

    def of_login(self) -> Collection[InlineHandle]:
        """Returns the inline uploads of all channels of the login, oldest first."""
        return self._registry.by_session.get(self._user.upload_group, ())

    async def look(self, path: Path, *, follow: bool) -> tuple[Found, InlineHandle | None]:
        """Like `Lookup.look`, and also returns the login's latest inline upload to the path."""
        handles = list(self.of_login())  # the lookup misses one that is registered in the meantime
        found = await self._lookup.look(path, follow=follow)
        return found, await self._among(handles, found)

    async def _among(self, handles: list[InlineHandle], found: Found) -> InlineHandle | None:
        for handle in reversed(handles):
            target = handle.target
            if target.file:
                if found.entry is not None and found.entry.id == target.file:
                    return handle
            elif found.path[-1:] == (target.name,) and await self._is_directory(found.path[:-1], target.parent):
                return handle
        return None

    async def _is_directory(self, path: Path, inode: int) -> bool:
        with suppress(Refused):
            entry = (await self._lookup.look(path)).entry
            return entry is not None and entry.id == inode
        return False

    # --- publishing ----------------------------------------------------------------------------------------------
    async def publish(self, handle: InlineHandle, *, goes_on: bool) -> bool:
        """Publishes the file if it has changed, and ends the upload unless it `goes_on`.

        Returns False if that is left to the ordinary handle (see `registered`). Any error fails the upload.
        """
        if not handle.is_inline:
            return False
        if handle.size > MAX_INLINE_BYTES:
            return not goes_on and await self._publish_staged(handle)
        if not handle.is_synced and not await self._commit(handle, partial(self._put, handle, goes_on)):
            return False
        if not goes_on:
            self._forget(handle)
        return True

    async def _commit(self, handle: InlineHandle, send: Callable[[], Awaitable[None]], has_turn: bool = False) -> bool:
        """Calls `send` with the handle's lock. Returns False after a refusal, or if a registration has begun."""
        if not handle.is_inline:
            return False
        if self._user.overlapping.used and not has_turn and (turn := current_turn()) is not None:
            return await turn.attempt(partial(self._commit, handle, send, has_turn=True))
        async with handle.lock:
            try:
                await send()
            except Refused:
                return False
            except RaftmftError as error:
                self._fail(handle, error)
                raise
        return True

    async def _publish_staged(self, handle: InlineHandle) -> bool:
        async def send() -> None:
            handle.published_version = await self._lookup.ask(
                PublishStaged(
                    self._user.id,
                    handle.path,
                    handle.target,
                    chunk.number,
                    chunk.content,
                    chunk.digest,
                    Attrs(**handle.attrs),
                )
            )
            self._forget(handle)

        registry = self._registry
        handle.staged_at_s = time.monotonic()
        chunk = StagedChunk(registry.link, registry.writer, self._user.id, handle.data)
        try:
            # The lock is free meanwhile, so that a slow copy delays no registration.
            if await chunk.is_stored_within(registry.max_staging_s) and await self._commit(handle, send):
                return True
            await chunk.pass_to((await self.registered(handle)).upload)
            return False
        finally:
            chunk.release()

    async def _put(self, handle: InlineHandle, goes_on: bool) -> None:
        data = handle.data
        synced = await self._lookup.ask(
            PutFile(
                self._user.id,
                handle.path,
                handle.target,
                len(data),
                self._registry.stored_form(data) if data else b"",
                blake3(data).hexdigest(),
                Attrs(**handle.attrs),
                goes_on,
                handle.reports_version,
            )
        )
        if synced is None:
            return
        if isinstance(synced, int):
            handle.published_version = synced
        else:
            handle.continue_from(synced.published)
            if synced.is_live:
                await self._replace(
                    handle,
                    synced.published.version,
                    synced.published.file,
                    reports_close=synced.published.reports_close,
                    has_quota=synced.has_quota,
                )

    # --- registering ---------------------------------------------------------------------------------------------
    async def registered(self, handle: InlineHandle) -> WriteHandle:
        """Registers the upload if necessary, and returns its ordinary handle. Raises the upload's failure.

        If the call is cancelled, the registration continues.
        """
        if handle in self.of_login():
            await asyncio.shield(self._registry.by_session[self._user.upload_group][handle].begin_registration(handle))
        if handle.ordinary is None:
            raise handle.failure or RaftmftError("the upload has ended")
        return handle.ordinary

    async def register_all(self) -> None:
        """Registers the inline uploads of all channels of the login.

        Raises RaftmftError if the cluster did not answer, so that the caller does not wait for it a second time.
        """
        handles = dict(self._registry.by_session.get(self._user.upload_group, {}))
        if handles:
            await asyncio.wait([channel.begin_registration(handle) for handle, channel in handles.items()])
            for handle in handles:
                if handle.failure is not None and not isinstance(handle.failure, Refused):
                    raise handle.failure

    def begin_registration(self, handle: InlineHandle) -> asyncio.Task[None]:
        """Returns the task that registers an upload of this channel, after the login's older ones to the same file.

        At most MAX_LOGIN_FILES older registrations run beside it.
        """
        if handle.registration is None:
            same = []
            running = []
            for other, channel in self._registry.by_session[self._user.upload_group].items():
                if other is handle:
                    break
                if may_be_same_file(other.target, handle.target):
                    same.append((other, channel.begin_registration(other)))
                elif other.registration is not None:
                    running.append((other, other.registration))
            handle.is_inline = False
            older = same + running[: 1 - MAX_LOGIN_FILES][-1:]
            handle.registration = asyncio.get_running_loop().create_task(self._register(handle, older))
        return handle.registration

    async def _register(self, handle: InlineHandle, older: list[tuple[InlineHandle, asyncio.Task[None]]]) -> None:
        for _, task in older:
            await task
        async with handle.lock:
            if handle not in self.of_login():
                return  # it was published or has failed in the meantime
            try:
                for other, _ in older:
                    if other.failure is not None and not isinstance(other.failure, Refused):
                        raise other.failure
                staged_s = 0.0 if handle.staged_at_s is None else time.monotonic() - handle.staged_at_s
                live = await self._lookup.ask(
                    RegisterUpload(
                        self._user.id,
                        handle.path,
                        handle.target,
                        handle.is_synced,
                        round(1000 * min(staged_s, MAX_STAGING_S)),
                    )
                )
                await self._replace(handle, live.upload, live.file, has_quota=live.has_quota)
            except RaftmftError as error:
                self._fail(handle, error)

    async def _replace(
        self, handle: InlineHandle, number: int, file: int, *, has_quota: bool, reports_close: bool = False
    ) -> None:
        """Continues with an ordinary upload that is live under this number."""
        handle.is_inline = False
        begun = Begun(
            number,
            file,
            S_IFREG | handle.target.mode,
            Base(handle.target.base, EMPTY, []),
            max_size=handle.max_size,
            reports_close=reports_close,
            has_quota=has_quota,
        )
        upload = self._new_upload(begun, handle.path, is_truncated=not handle.is_synced)
        if file and not handle.is_synced:
            age_s = time.monotonic() - handle.began_s if handle.size else 0.0
            record = OverwriteRecord(upload.link, upload.session, Overwritten.of(handle.target), age_s)
            upload.guard = ResumeGuard(record, is_emptied=True)
        upload.announce(handle.announced_size)
        try:
            await upload.write(0, memoryview(handle.data))
        except RaftmftError as error:
            upload.refused_size = handle.size
            upload.saves.poison(error)
        upload.continue_inline(handle.attrs, not handle.is_synced, handle.began_s, handle.touched_s)
        ordinary = handle.ordinary = WriteHandle(upload, readable=handle.readable, writable=True, is_owner=True)
        ordinary.began_s = handle.began_s
        ordinary.written = -1 if handle.is_synced else 0
        self._handles.replace(handle, ordinary)
        self._forget(handle)

    def _fail(self, handle: InlineHandle, error: RaftmftError) -> None:
        handle.failure = error
        self._forget(handle)

    def _forget(self, handle: InlineHandle) -> None:
        handle.is_inline = False
        handles = self._registry.by_session.get(self._user.upload_group)
        if handles is not None and handles.pop(handle, None) is not None:
            self._registry.bytes -= handle.size
            handle.data = bytearray()
            if not handles:
                del self._registry.by_session[self._user.upload_group]
