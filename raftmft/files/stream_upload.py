"""Uploads that arrive as one stream of unknown length, and that the client resumes by name and size, as in FTP.

Such a client asks for the size of a name, skips that many bytes of its own file, and sends the rest. Three things could
then join bytes that do not belong together:

- An interrupted overwrite leaves the old file, whose size says nothing about the upload. The cluster remembers that the
  user has begun to replace it, and until the file changes, that user can neither get its size nor continue it.
- The partial upload may have grown since the client asked, because its writer had not ended yet. It is cut back.
- It may have expired, or been removed or published. The upload is then refused.

A client that is told the size of its whole file sends nothing, and reports success. The last byte that has arrived is
therefore stored only by `commit`, so that a partial upload is always shorter than the file.
"""

from __future__ import annotations

from contextlib import AsyncExitStack, suppress
from types import TracebackType
from typing import NamedTuple

from raftmft.core.outcome import Code
from raftmft.files.attrs import FileAttrs
from raftmft.files.errors import FILE_ERRORS, FileError, Reason, Refused
from raftmft.files.handles import REPLACE, Directory, Handle, InlineHandle, WriteMode
from raftmft.files.session import FileSession
from raftmft.files.whole_upload import WholeUpload
from raftmft.wire.worker.failures import UPLOAD
from raftmft.wire.worker.names import FindRestartPoint, ListOverwrites, RestartPoint, Stat

APPEND = WriteMode(create=True, append=True)
CONTINUE = WriteMode()
CREATE = WriteMode(create=True, exclusive=True)


class CannotResume(Refused):
    """What the server has does not match what the client wants to continue."""

    def __init__(self, cause: str) -> None:
        super().__init__(Code.CONFLICT, f"{cause}; upload the whole file again")


class Progress(NamedTuple):
    """The size in bytes of a file, or of the user's partial upload."""

    size: int
    is_partial: bool


async def progress_at(files: FileSession, path: bytes) -> Progress:
    """Returns what an upload to the path would continue. Raises one of FILE_ERRORS, which include CannotResume."""
    point = await _restart_point(files, path)
    if point.entry is None:
        raise FileError(Reason.NOT_FOUND)
    if point.entry.kind != "file":
        raise Refused(Code.IS_A_DIRECTORY, "this is a directory")
    return Progress(point.entry.size, is_partial=not point.entry.id)


async def unfinished_overwrites(files: FileSession, directory: Directory) -> set[bytes]:
    """Returns the names whose sizes the user must not take for the progress of an upload. Raises RaftmftError."""
    return set(await files.parts().lookup.ask(ListOverwrites(files.user.id, directory.path)))


async def _restart_point(files: FileSession, path: bytes) -> RestartPoint:
    parts = files.parts()
    parts.begin()
    point = await parts.lookup.ask(FindRestartPoint(files.user.id, await parts.lookup.resolve(path)))
    if point.has_unfinished_overwrite:
        raise CannotResume("an upload that replaces this file has not finished, and the old version is still in place")
    return point


class StreamUpload:
    """An asynchronous context manager. Leaving it without a successful `commit` suspends the upload.

    `how` is REPLACE, CREATE, APPEND, or CONTINUE with an `offset`. With APPEND, `seen` is what the client was last told
    about the path. An upload that is not `is_resumable` neither continues a partial upload nor leaves one. All methods
    raise one of FILE_ERRORS, and report it for the audit log.
    """

    _handle: Handle

    def __init__(self, files: FileSession, path: bytes, how: WriteMode = REPLACE, *, offset: int = 0,
                 seen: Progress | None = None, is_resumable: bool = True) -> None:
        self._files, self._path, self._how, self._offset, self._seen = files, path, how, offset, seen
        self._whole = None if is_resumable else WholeUpload(files, path, None, how=how)
        self._endings = AsyncExitStack()
        self._is_open = False
        self._last_byte = b""
        self.leaves_partial = True
        """Set it to False if what was written must not be resumed."""

    async def __aenter__(self) -> StreamUpload:
        is_continued = self._how in (APPEND, CONTINUE)
        if is_continued:
            await self._check_before_opening()
        if self._whole is None:
            self._handle = await self._files.open_write(self._path, self._how)
            self._endings.push_async_exit(self._suspend)
        else:
            self._handle = (await self._endings.enter_async_context(self._whole)).handle
        self._is_open = True
        try:
            if is_continued:
                await self._find_offset()
            elif isinstance(self._handle, InlineHandle) and self._handle.target.file:
                await self._files.upload_of(self._handle)  # the cluster must know of the overwrite if this node dies
        except FILE_ERRORS as error:
            await self.__aexit__(type(error), error, None)
            raise
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None,
                        traceback: TracebackType | None) -> None:
        await self._endings.__aexit__(kind, error, traceback)

    async def write(self, data: memoryview) -> None:
        """Adds at most MAX_DATA bytes."""
        if self._whole is not None:
            await self._whole.write(data)
        elif data:
            await self._store(memoryview(self._last_byte))
            await self._store(data[:-1])
            self._last_byte = bytes(data[-1:])

    async def commit(self) -> None:
        """Publishes the file. When this returns, the file is durable."""
        await self._store(memoryview(self._last_byte))
        self._is_open = False
        if self._whole is not None:
            await self._whole.commit()
        else:
            await self._files.commit(self._handle)

    async def affects_content(self) -> bool:
        """Returns whether the upload contains bytes, or replaces a file that is not known to be empty."""
        upload = await self._files.upload_of(self._handle)
        if upload.size or not upload.file:
            return upload.size > 0
        try:
            entry = (await self._files.parts().lookup.ask(Stat(self._files.user.id, upload.path, True, []))).entry
        except Refused:
            return True
        return entry is None or entry.id != upload.file or entry.size > 0

    def explain_interruption(self, cause: str) -> None:
        """Sets the message with which the audit log records that the upload was interrupted."""
        self._files.parts().failures.interruption = cause

    async def _store(self, data: memoryview) -> None:
        if data and not self._files.try_write(self._handle, self._offset, data):
            await self._files.write(self._handle, self._offset, data)
        self._offset += len(data)

    async def _suspend(self, _: object, error: BaseException | None, __: object) -> None:
        if not self._is_open:
            return
        if isinstance(error, CannotResume) or (isinstance(error, Refused) and not self.leaves_partial):
            with suppress(*FILE_ERRORS):  # the report then names this cause
                (await self._files.upload_of(self._handle)).saves.poison(error)
        await self._files.suspend(self._handle, discards=not self.leaves_partial)

    async def _check_before_opening(self) -> None:
        try:
            entry = (await _restart_point(self._files, self._path)).entry
            if entry is None and self._how == CONTINUE:
                raise CannotResume("there is nothing to resume")
            if entry is not None and not entry.id and self._whole is not None:
                raise CannotResume("this name has an interrupted upload, which cannot be continued in this mode")
        except FILE_ERRORS as error:
            if type(error) is Refused and error.code == Code.PERMISSION:
                return  # the user may not see the name; the open decides whether it may be written
            await self._files.parts().failures.report(UPLOAD, self._path, error)
            raise

    async def _find_offset(self) -> None:
        upload = await self._files.upload_of(self._handle)
        is_published, seen = bool(upload.file), self._seen
        if self._how == APPEND:
            if seen is not None and is_published and (seen.is_partial or seen.size > upload.size):
                raise CannotResume("the file has been replaced since its size was requested")
            self._offset = upload.size if seen is None or is_published else seen.size
        if self._offset > upload.size:
            raise CannotResume(f"cannot resume at byte {self._offset}, because the server has {upload.size} bytes")
        if self._offset < upload.size and not is_published:
            await self._files.set_attrs_of(self._handle, FileAttrs(size=self._offset))
