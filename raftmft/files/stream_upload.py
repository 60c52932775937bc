"""Uploads that arrive as one stream of unknown length, and that the client resumes by name and size, as in FTP.

sender_view.py decides which size such a client is told. An append has no offset here, so it continues a partial upload
at that size. The partial upload may have grown since, because its writer had not ended yet, and is then cut back. If it
has expired, or was removed or published, the upload is refused.

A client that is told the size of its whole file sends nothing, and reports success. The last byte that has arrived is
therefore stored only by `commit`, so that a partial upload is always shorter than the file.
"""

from __future__ import annotations

from contextlib import AsyncExitStack, suppress
from types import TracebackType

from raftmft.core.outcome import Code
from raftmft.files.attrs import FileAttrs
from raftmft.files.errors import FILE_ERRORS, CannotResume, FileError, Reason, Refused
from raftmft.files.handles import REPLACE, Handle, WriteMode
from raftmft.files.paths import Path
from raftmft.files.sender_view import Query, SenderView
from raftmft.files.session import FileSession
from raftmft.files.whole_upload import WholeUpload
from raftmft.files.write.completeness import Evidence, LineCount
from raftmft.files.write.resume_guard import REPLACED, UNFINISHED
from raftmft.wire.worker.failures import UPLOAD
from raftmft.wire.worker.names import OLD_VERSION, PARTIAL, TAKEN, Found, Stat

APPEND = WriteMode(create=True, append=True)
CONTINUE = WriteMode()
CREATE = WriteMode(create=True, exclusive=True)


async def progress_at(files: FileSession, path: bytes, query: Query = Query.SIZE) -> int:
    """Answers a size query, in bytes (`SenderView.report`). Raises one of FILE_ERRORS."""
    view, resolved, found = await _look(files, path)
    found = await view.report(resolved, found, query)
    if found.entry is None:
        raise FileError(Reason.NOT_FOUND)
    if found.entry.kind != "file":
        raise Refused(Code.IS_A_DIRECTORY, "this is a directory")
    return found.entry.size


async def _look(files: FileSession, path: bytes) -> tuple[SenderView, Path, Found]:
    parts = files.parts()
    parts.begin()
    view = SenderView(parts.lookup, files.user)
    resolved = await parts.lookup.resolve(path)
    found = await parts.lookup.look(resolved)
    if found.caveat is not None and found.caveat.kind == OLD_VERSION:
        found = await view.settled(resolved, found)
    if found.caveat is not None and found.caveat.kind == OLD_VERSION:
        raise CannotResume(UNFINISHED)
    return view, resolved, found


class StreamUpload:
    """An asynchronous context manager. Leaving it without a successful `commit` suspends the upload.

    `how` is REPLACE, CREATE, APPEND, or CONTINUE with an `offset`. An upload that is not `is_resumable` neither
    continues a partial upload nor leaves one. All methods raise one of FILE_ERRORS, and report it for the audit log.
    """

    _handle: Handle

    def __init__(
        self, files: FileSession, path: bytes, how: WriteMode = REPLACE, *, offset: int = 0, is_resumable: bool = True
    ) -> None:
        self._files = files
        self._path = path
        self._how = how
        self._offset = offset
        self._whole = None if is_resumable else WholeUpload(files, path, None, how=how)
        self._endings = AsyncExitStack()
        self._is_open = False
        self._last_byte = b""
        self.leaves_partial = True
        """Set it to False if what was written must not be resumed."""
        self._resumed_bytes = offset
        """How much of its own file the client has skipped, as far as that is known."""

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
        except FILE_ERRORS as error:
            await self.__aexit__(type(error), error, None)
            raise
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self._endings.__aexit__(kind, error, traceback)

    def announce(self, size: int, *, is_text: bool) -> None:
        """Reports the size that the client has announced, before the first write. `is_text` if CRs are removed."""
        # A resume announces its whole file, which cannot be smaller than the part that it skips, or else the rest.
        included = self._resumed_bytes if size >= self._resumed_bytes else 0
        self._files.watch(self._handle, Evidence(size, self._offset - included, LineCount() if is_text else None))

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
            await self._files.commit(self._handle, is_resumable=self.leaves_partial)

    async def affects_content(self) -> bool:
        """Returns whether the upload contains bytes, or replaces a file that is not known to be empty."""
        upload = await self._files.upload_of(self._handle)
        if upload.size:
            return True
        try:
            entry = (await self._files.parts().lookup.ask(Stat(self._files.user.id, upload.path, True, []))).entry
        except Refused:
            entry = None
        if not upload.file:  # another session may have created it since
            return entry is not None and entry.id != 0 and entry.size > 0
        return entry is None or entry.id != upload.file or entry.size > 0

    def explain_interruption(self, cause: str, *, is_timeout: bool = False) -> None:
        """Sets the message with which the audit log records that the upload was interrupted."""
        self._files.parts().failures.explain_interruption(cause, is_timeout=is_timeout)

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
            _, path, found = await _look(self._files, self._path)
            entry = found.entry
            caveat = found.caveat
            if (
                entry
                and caveat
                and caveat.kind == PARTIAL
                and caveat.progress != entry.size
                and self._how == APPEND
                and path not in self._files.user.reported_sizes
            ):
                raise CannotResume("an upload of another protocol can be continued only after SIZE or REST")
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
        is_published = bool(upload.file)
        guard = upload.guard
        upload.guard = None  # there is no first write to wait for
        seen = guard.reported if guard is not None else None
        if guard is not None and guard.overwrite is not None and (self._offset or seen or guard.has_listed):
            self._files.user.has_listed = True  # the client still knows the size if it repeats its command
            raise CannotResume(UNFINISHED)
        if seen is not None and is_published and (seen.kind in (PARTIAL, TAKEN) or seen.size > upload.size):
            raise CannotResume(REPLACED)
        if self._how == APPEND:
            self._offset = upload.size if seen is None or is_published else seen.size
            self._resumed_bytes = seen.size if seen is not None and seen.kind == PARTIAL else 0
        if self._offset > upload.size:
            raise CannotResume(f"cannot resume at byte {self._offset}, because the server has {upload.size} bytes")
        if self._offset < upload.size and not is_published:
            await self._files.set_attrs_of(self._handle, FileAttrs(size=self._offset))
