"""Uploads that are published completely or not at all, and never leave a partial upload.

Such an upload asks for the free space before its first byte, so that the client need not send a file that cannot fit.
"""

from __future__ import annotations

from contextlib import suppress
from types import TracebackType
from typing import NamedTuple

from raftmft.core.fs.commands import Precondition
from raftmft.core.fs.inline_uploads import MAX_INLINE_BYTES
from raftmft.core.outcome import Code
from raftmft.core.retention.kept_items import KeptContent
from raftmft.errors import RaftmftError
from raftmft.files.attrs import FileAttrs
from raftmft.files.errors import FILE_ERRORS, Refused, SessionOver
from raftmft.files.handles import REPLACE, Handle, InlineHandle, WriteHandle, WriteMode
from raftmft.files.session import FileSession
from raftmft.files.write.upload import Upload
from raftmft.wire.worker.failures import UPLOAD
from raftmft.wire.worker.uploads import NoteSentName
from raftmft.wire.worker.whole_files import CheckUpload, CopyFromKept


class CommittedUpload(NamedTuple):
    """A committed upload. `version` is 0 if the file awaits inspection. `is_new` is as of the upload's beginning."""

    version: int
    size: int
    is_new: bool


async def announce_size(files: FileSession, handle: Handle, size: int) -> None:
    """Passes on the size that a client has announced for an open upload. Raises one of FILE_ERRORS."""
    if size <= MAX_INLINE_BYTES:
        return
    if isinstance(handle, InlineHandle):
        handle.announced_size = size
    if not await _is_staged(files, handle, size):
        (await files.upload_of(handle)).announce(size)


async def _is_staged(files: FileSession, handle: Handle, size: int) -> bool:
    return isinstance(handle, InlineHandle) and await files.parts().may_reach(handle, size)


class WholeUpload:
    """An asynchronous context manager. Leaving it without a successful `commit` discards the upload.

    `size` is the announced size in bytes, or None. With `is_checked_first`, even a small upload is refused before its
    first byte if it exceeds a limit. All methods raise one of FILE_ERRORS, and report it for the audit log.
    """

    _handle: Handle

    def __init__(
        self,
        files: FileSession,
        path: bytes,
        size: int | None,
        condition: Precondition | None = None,
        *,
        mode: int | None = None,
        is_checked_first: bool = False,
        how: WriteMode = REPLACE,
    ) -> None:
        self._files = files
        self._path = path
        self._condition = condition
        self._mode = mode
        self._how = how
        parts = files.parts()
        self._lookup = parts.lookup
        self._failures = parts.failures
        self._announced = size or 0
        self._is_checked_first = is_checked_first or condition is not None or self._announced > MAX_INLINE_BYTES
        self._size = 0
        self._is_open = False

    async def __aenter__(self) -> WholeUpload:
        files = self._files
        if self._is_checked_first and self._how.follows_barrier and self._condition is None:
            self._how = self._how._replace(checked_size=self._announced)  # saves a request to the node
        elif self._is_checked_first:
            try:
                await self._check()
            except FILE_ERRORS as error:
                await self._failures.report(UPLOAD, self._path, error)
                raise
            self._how = self._how._replace(follows_barrier=True)
        files.keeps_partials = False
        self._handle = await files.open_write(self._path, self._how, self._mode)
        self._is_open = True
        return self

    async def __aexit__(self, _: object, error: BaseException | None, __: TracebackType | None) -> None:
        if self._is_open:
            if (upload := self._ordinary()) is not None:  # the report names this cause, and nothing more is stored
                upload.saves.poison(error if isinstance(error, RaftmftError) else SessionOver("the upload was cut"))
            await self._files.suspend(self._handle)

    async def write(self, data: memoryview) -> None:
        """Appends at most MAX_DATA bytes."""
        offset = self._size
        self._size += len(data)
        if not offset:
            await announce_size(self._files, self._handle, self._announced)
        if not self._files.try_write(self._handle, offset, data):
            await self._files.write(self._handle, offset, data)

    async def copy_from(self, source: Handle) -> None:
        """Gives the empty upload the content of an open file, without moving any bytes."""
        await self._files.copy(source, 0, 0, self._handle, 0)

    async def copy_from_kept(self, version: int, kept: KeptContent) -> None:
        """Gives the empty upload the content of a deleted file or a previous version."""
        upload = await self._files.upload_of(self._handle)
        await self._lookup.ask(CopyFromKept(upload.session, upload.id, version, kept.content))
        upload.adopt(kept.content, kept.digest)

    def require(self, condition: Precondition | None) -> None:
        """Replaces the precondition of the commit."""
        self._condition = condition

    async def refuse(self, message: str) -> None:
        """Fails the upload because its content is wrong, so that its report has this message. Raises nothing."""
        with suppress(*FILE_ERRORS):
            (await self._files.upload_of(self._handle)).saves.poison(Refused(Code.INVALID, message))

    async def commit(self, mtime: int | None = None) -> CommittedUpload:
        """Publishes the file if the precondition still holds. When this returns, the file is durable."""
        files = self._files
        handle = self._handle
        if mtime is not None:
            await files.set_attrs_of(handle, FileAttrs(atime=mtime, mtime=mtime))
        if self._condition is not None:
            (await files.upload_of(handle)).condition = self._condition
        if isinstance(handle, InlineHandle):
            handle.reports_version = True
        self._is_open = False
        await files.commit(handle)
        if (upload := self._ordinary()) is not None:
            return CommittedUpload(upload.published_version, upload.size, not upload.file)
        assert isinstance(handle, InlineHandle)
        return CommittedUpload(handle.published_version, handle.size, not handle.target.file)

    @property
    def handle(self) -> Handle:
        """The handle of the open upload, for other modules of the file layer."""
        return self._handle

    async def _check(self) -> None:
        path = await self._lookup.resolve(self._path)
        session = self._files.user.id
        await self._lookup.ask(CheckUpload(session, path, self._announced, self._condition, self._how.follows_barrier))

    def _ordinary(self) -> Upload | None:
        handle = self._handle.ordinary if isinstance(self._handle, InlineHandle) else self._handle
        return handle.upload if isinstance(handle, WriteHandle) else None


async def note_sent_name(files: FileSession, path: bytes, sent: bytes) -> None:
    """Makes limits, inspection and rules judge the coming upload to `path` also by the name that its client gave.

    Raises one of FILE_ERRORS, and reports it for the audit log.
    """
    parts = files.parts()
    parts.begin()
    try:
        await parts.lookup.ask(NoteSentName(files.user.id, await parts.lookup.resolve(path), sent))
    except FILE_ERRORS as error:
        await parts.failures.report(UPLOAD, path, error)
        raise
