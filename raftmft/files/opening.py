"""Opens files for a FileSession, and decides which kind of handle an open gets."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

from raftmft.core.fs import downloads
from raftmft.core.outcome import Code
from raftmft.errors import RaftmftError
from raftmft.files import sharing
from raftmft.files.errors import FileError, Reason, Refused
from raftmft.files.handles import Handle, InlineHandle, OpenHandles, ReadFile, WriteHandle, WriteMode
from raftmft.files.inline import InlineUploads
from raftmft.files.lookup import Lookup
from raftmft.files.node_link import NodeLink
from raftmft.files.overlap import current_turn
from raftmft.files.read.content import ChunkReader
from raftmft.files.sender_view import SenderView
from raftmft.files.user_session import UserSession
from raftmft.files.write.resume_guard import HIDDEN, SAVED_OVERWRITE, ResumeGuard
from raftmft.files.write.upload import Upload
from raftmft.wire.worker.names import PARTIAL
from raftmft.wire.worker.reads import OpenFile
from raftmft.wire.worker.uploads import BeginUpload
from raftmft.wire.worker.whole_files import CheckUpload

STALE_SIZE = (
    "this session was told the progress of its interrupted upload as the size of this file; finish that "
    "upload, or download the file with another program"
)


class Opener:
    """The opens of one channel. The caller adds a new handle to `handles`. All methods raise one of FILE_ERRORS."""

    def __init__(
        self,
        link: NodeLink,
        reader: ChunkReader,
        lookup: Lookup,
        view: SenderView,
        user: UserSession,
        handles: OpenHandles,
        inline: InlineUploads,
        new_upload: Callable[..., Upload],
    ) -> None:
        self._link = link
        self._reader = reader
        self._lookup = lookup
        self._view = view
        self._user = user
        self._handles = handles
        self._inline = inline
        self._new_upload = new_upload

    async def read(self, raw: bytes) -> Handle:
        """Opens the login's own upload, a published version, or a directory."""
        if self._inline.of_login():
            await self._inline.register_all()
        path = await self._lookup.resolve(raw)
        if (reported := self._user.reported_sizes.get(path)) is not None and not reported.kind:
            del self._user.reported_sizes[path]  # the client wanted it for this download
        self._handles.check_limit()
        if (own := await self._lookup.own_at(path)) is not None:
            own.reader_came()
            return WriteHandle(own, readable=True, writable=False, is_owner=False)
        try:
            opened = await self._lookup.ask(OpenFile(self._user.id, path))
        except Refused as refusal:
            if refusal.code != Code.IS_A_DIRECTORY:
                raise
            return await self._lookup.open_directory(path)
        handle = ReadFile(self._link, self._reader, self._user.id, opened, path)
        version = opened.file, opened.version
        if version in self._user.told_progress or version in self._view.told_progress:
            handle.close(downloads.FAILED)
            raise FileError(Reason.FAILED, STALE_SIZE)
        return handle

    async def write(self, raw: bytes, how: WriteMode, mode: int | None) -> WriteHandle | InlineHandle:
        """Begins or joins an upload."""
        path = await self._lookup.resolve(raw)
        self._handles.check_limit()
        reported = self._user.reported_sizes.pop(path, None)
        retried_at = None
        if reported is not None and self._user.resumes_overwrites:
            is_continued = reported.kind in (PARTIAL, SAVED_OVERWRITE) and not how.truncate
            retried_at = reported.size if is_continued or reported == HIDDEN else None
        if how.truncate or how.exclusive:
            reported = None
        if reported is None and retried_at is None and (inline := await self._inline.open(path, how, mode)):
            return inline
        if how.checked_size is not None:
            await self._lookup.ask(CheckUpload(self._user.id, path, how.checked_size, None, how.follows_barrier))
        if (turn := current_turn()) is not None:
            await turn.after_commits()
            await turn.until_next()
        await self._inline.register_all()
        starts_empty = how.truncate or (how.create and how.exclusive)
        if not starts_empty and (own := await self._lookup.own_at(path)) is not None:
            if joined := await sharing.join(self._lookup, self._handles.uploads(), own, path, how):
                return joined
            # The new upload continues from the old one's checkpoint, which should include the latest bytes.
            with suppress(RaftmftError):
                await own.checkpoints.now()
        if reported is not None and reported.kind == SAVED_OVERWRITE and not how.read:
            begun = await self._lookup.ask(BeginUpload(self._user.id, path, truncate=True, exclusive=True))
            upload = self._new_upload(begun, path, is_truncated=True)
            upload.guard = ResumeGuard(None, reported=reported, resumes_overwrite=True)
        else:
            begun = await self._lookup.ask(
                BeginUpload(
                    self._user.id,
                    path,
                    create=how.create,
                    truncate=how.truncate,
                    exclusive=how.create and how.exclusive,
                    append=how.append,
                    mode=mode,
                )
            )
            upload = self._new_upload(begun, path, is_append=how.append, is_truncated=how.truncate)
            await self._view.guard(upload, begun, how, reported)
        if upload.guard and reported and retried_at is not None:
            upload.guard.may_be_scp = reported.kind != PARTIAL and not (how.append or how.read)
        handle = WriteHandle(upload, readable=how.read or not how.write, writable=how.write, is_owner=True)
        handle.written = 0 if upload.is_changed else -1
        handle.retried_at = retried_at
        return handle
