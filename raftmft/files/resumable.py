"""Resumable uploads (core/fs/resumable.py), for protocols whose clients send one file in several requests.

A request that sends bytes gets a `ResumableWriter`, and must end it, normally with `finish`. A request may end before
the file does, or meet an outage. The client then continues later, so neither is reported or counted as a failed
transfer.

A checkpoint cannot be undone. A writer whose bytes have yet to be verified therefore makes none (`hold`). The checksums
of the whole file are part of the upload's metadata, so that any writer on any node verifies them before it publishes.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress

from blake3 import blake3

from raftmft.core.fs.commands import ResumableSpec
from raftmft.core.fs.inline_uploads import MAX_INLINE_BYTES
from raftmft.core.fs.resumable import WRONG_OFFSET
from raftmft.core.outcome import Code
from raftmft.errors import FailureCondition, RaftmftError, condition_of
from raftmft.files.checksums import Checksum
from raftmft.files.errors import FILE_ERRORS, Refused, is_scanner_outage
from raftmft.files.failures import LOST, reason_of
from raftmft.files.handles import WriteHandle
from raftmft.files.limits import MAX_DATA
from raftmft.files.session import FileSession
from raftmft.files.write.running_digest import RunningDigest
from raftmft.wire.link import FAILED, INTERRUPTED, OK, REFUSED
from raftmft.wire.worker.failures import UPLOAD
from raftmft.wire.worker.resumable import (
    CheckPut,
    CreateResumable,
    DeleteResumable,
    OpenResumable,
    Progress,
    PutResumable,
    PutResumables,
    QueryResumable,
    Resumed,
)

QUICK_PUBLISH_BYTES = 8 << 20
"""A file up to this size is published without a last checkpoint, because even its inspection is quick."""
MAX_PUT_ALL_BYTES = 512 << 10
"""Leaves space for the paths in a frame to the node."""
_TEMPORARY = frozenset({"unavailable", "conflict", "error", "no space", LOST})


def is_temporary(error: Exception) -> bool:
    """Returns whether the client may succeed by continuing the upload after this error, one of FILE_ERRORS."""
    return reason_of(error) in _TEMPORARY or is_scanner_outage(error)


def is_content_missing(error: Exception) -> bool:
    """Returns whether no reachable member has some of the bytes that the upload received earlier."""
    return condition_of(error) == FailureCondition.CONTENT_MISSING


def is_out_of_step(error: Exception) -> bool:
    """Returns whether a request had the wrong offset or was taken over, so that the client must ask for the offset."""
    return isinstance(error, Refused) and (
        error.code == Code.STALE_UPLOAD or (error.code == Code.CONFLICT and str(error).startswith(WRONG_OFFSET))
    )


class Resumables:
    """The resumable uploads of a session's user. Methods raise one of FILE_ERRORS.

    `checksums_of` returns the checksums that an upload's metadata states for the whole file.
    """

    def __init__(self, files: FileSession, checksums_of: Callable[[str], Sequence[Checksum]] = lambda _: ()) -> None:
        self._checksums_of = checksums_of
        self._files = files
        self._parts = files.parts()
        self._session = files.user.id

    def may_put(self, size: int) -> bool:
        """Returns whether a file of this size is worth trying with `put`."""
        return self._parts.inline.is_on and size <= MAX_INLINE_BYTES

    async def would_put(self, spec: ResumableSpec) -> bool:
        """Returns whether `put` would accept a file now. It is for content that the sender cannot repeat."""
        return self.may_put(spec.length or 0) and await self._parts.lookup.ask(CheckPut(self._session, spec))

    async def put(self, spec: ResumableSpec, data: bytearray, began_s: float) -> Progress | None:
        """Creates and publishes a small upload in one step. Returns None if it needs `create` instead."""
        parts = self._parts
        if self._parts.upload_pace.is_limited:
            return None
        progress = await self._parts.lookup.ask(self._put_request(spec, data))
        if progress is not None:
            parts.traffic.bytes_in += len(data)
            parts.traffic.ended(True, OK, began_s)
        return progress

    async def put_all(self, files: Sequence[tuple[ResumableSpec, bytes]], began_s: float) -> int:
        """Like `put` for the first of these files, in order. Returns their number."""
        parts = self._parts
        requests = []
        size_bytes = 0
        for spec, data in files:
            size_bytes += len(data)
            if parts.upload_pace.is_limited or not self.may_put(len(data)) or size_bytes > MAX_PUT_ALL_BYTES:
                break
            requests.append(self._put_request(spec, data))
        count = await parts.lookup.ask(PutResumables(requests))
        for _, data in files[:count]:
            parts.traffic.bytes_in += len(data)
            parts.traffic.ended(True, OK, began_s)
        return count

    async def create(self, spec: ResumableSpec, began_s: float, *, has_content: bool) -> Progress | ResumableWriter:
        """Creates an upload, or continues the one that has the same key. Returns a writer if the caller `has_content`
        and the upload is not complete, and possibly in other cases.
        """
        try:
            resumed = await self._parts.lookup.ask(CreateResumable(self._session, spec, has_content))
        except FILE_ERRORS as error:
            self._parts.traffic.ended(True, FAILED if is_temporary(error) else REFUSED, began_s)
            await self._parts.failures.report(UPLOAD, b"/".join(spec.path), error)
            raise
        return self._writer(spec.key, resumed)

    async def open(self, key: bytes, offset: int, length: int | None) -> Progress | ResumableWriter:
        """Takes over an upload that is at `offset`. Returns its state instead of a writer if it is complete."""
        self._parts.begin()
        return self._writer(key, await self._parts.lookup.ask(OpenResumable(self._session, key, offset, length)))

    async def query(self, key: bytes) -> Progress:
        """Stops the upload's writer on any node, and returns the state.

        If all bytes have arrived but the file was not published, it is published now. An offset that equals the length
        therefore always means that the upload is complete.
        """
        self._parts.begin()
        progress = await self._parts.lookup.ask(QueryResumable(self._session, key))
        if progress.is_complete or progress.offset != progress.length:
            return progress
        opened = await self.open(key, progress.offset, None)
        finished = await opened.finish() if isinstance(opened, ResumableWriter) else opened
        finished.metadata = progress.metadata
        return finished

    async def cancel(self, key: bytes) -> None:
        """Deletes an upload at the client's request. The file of a complete upload remains."""
        self._parts.begin()
        await self._parts.lookup.ask(DeleteResumable(self._session, key, is_cancelled=True))

    def _put_request(self, spec: ResumableSpec, data: bytes | bytearray) -> PutResumable:
        stored = self._parts.inline.stored_form(data) if data else b""
        return PutResumable(self._session, spec, stored, blake3(data).hexdigest())

    def _writer(self, key: bytes, resumed: Resumed) -> Progress | ResumableWriter:
        if resumed.begun is None:
            return resumed.progress
        return ResumableWriter(self._files, key, resumed, self._checksums_of(resumed.progress.metadata))


class ResumableWriter:
    """Appends the bytes of one request to a resumable upload."""

    def __init__(self, files: FileSession, key: bytes, resumed: Resumed, checksums: Sequence[Checksum]) -> None:
        assert resumed.begun is not None
        self._files = files
        self._parts = files.parts()
        self._key = key
        self._progress = resumed.progress
        self.length = resumed.progress.length
        self._upload = upload = self._parts.new_upload(resumed.begun, resumed.path)
        if resumed.mtime is not None:
            upload.attrs = {"atime": resumed.mtime, "mtime": resumed.mtime}
        self._handle = self._parts.handles.add(WriteHandle(upload, readable=False, writable=True, is_owner=True))
        self.checksums = checksums
        self._is_held = False
        self._digest = RunningDigest(resumed.progress.number, checksums)
        upload.set_digest("")
        upload.announce(self.length or 0)

    @property
    def offset(self) -> int:
        """The number of bytes of the file so far. They are durable only after `finish`."""
        return self._upload.size

    async def expect(self, size: int) -> None:
        """Prepares for about `size` bytes. Raises nothing."""
        if self.offset - self._digest.size <= size:
            with suppress(RaftmftError):  # `finish` tries again if it needs the digest
                await self._digest.catch_up(self._upload)

    async def write(self, data: memoryview) -> None:
        """Appends bytes. After an error, the caller must still end the writer."""
        for start in range(0, len(data), MAX_DATA):
            piece = data[start : start + MAX_DATA]
            offset = self._upload.size
            if not self._files.try_write(self._handle, offset, piece):
                await self._files.write(self._handle, offset, piece)
            self._digest.update(offset, piece)

    def hold(self) -> None:
        """Keeps this request's bytes out of the upload until `accept`, however it ends. Call it before `write`."""
        self._is_held = True
        self._upload.checkpoints.disable()

    def accept(self) -> None:
        """Lets the bytes become part of the upload."""
        self._is_held = False
        self._upload.checkpoints.enable()

    async def verify(self, checksums: Sequence[Checksum]) -> None:
        """Reads back all bytes so far, and verifies further checksums. Raises Mismatch or another RaftmftError."""
        digest = RunningDigest(self._progress.number, checksums)
        await digest.catch_up(self._upload)
        digest.keep(self._upload.checkpoints.size)
        digest.verify(self.offset)

    async def refuse(self, error: Exception, *, is_unread: bool = False) -> None:
        """Ends the writer of a request whose content is refused, and reports that. Raises nothing.

        Unless the content `is_unread`, the upload is deleted if a checkpoint has some of that content, or if the next
        query would publish the file.
        """
        upload = self._upload
        with suppress(RaftmftError):
            await upload.checkpoints.stop()
        kept = upload.checkpoints.size
        if not is_unread and (kept != self._progress.offset or kept == self.length):
            return await self.discard(error)
        report = self._parts.failures.of_upload(upload, error)  # before the end fails the saves in progress
        await self.end()
        self._parts.traffic.ended(True, FAILED, self._handle.began_s)
        await self._parts.failures.send(report)

    async def finish(self, *, is_known: bool = True) -> Progress:
        """Publishes the file if it has all its bytes, and otherwise makes them durable. Ends the writer in any case.

        If the file is refused for good, the upload is deleted. After other errors, it keeps its last checkpoint.
        After a scanner's outage, which can fail many whole files, it is kept only if its ID `is_known` to the client.
        """
        upload = self._upload
        is_last = self.offset == self.length and not self._is_held
        try:
            if is_last:
                await self._publish()
            else:
                await upload.checkpoints.now()
                await upload.end(keep=True)
        except RaftmftError as error:
            await self._fail(error, is_last=is_last, is_known=is_known)
            raise
        finally:
            self._release()
        self._progress.offset = upload.size if is_last else upload.checkpoints.size
        self._progress.is_complete = is_last
        return self._progress

    async def end(self) -> None:
        """Ends the writer of a request that was wrong. The upload keeps its last checkpoint. Raises nothing."""
        with suppress(RaftmftError):
            await self._upload.checkpoints.stop()
        await self._upload.end(keep=True)
        self._release()

    async def discard(self, error: Exception | None) -> None:
        """Ends the writer and deletes the upload, which the client has no way to continue. Raises nothing."""
        report = self._parts.failures.of_upload(self._upload, error)
        await self.end()
        await self._delete()
        self._parts.traffic.ended(True, INTERRUPTED if error is None else FAILED, self._handle.began_s)
        await self._parts.failures.send(report)

    async def withdraw(self) -> None:
        """Like `discard`, for an upload that has turned out to be unnecessary, and is no failure."""
        await self.end()
        await self._delete()

    async def _publish(self) -> None:
        upload = self._upload
        # A client that stops waiting would revoke this writer, unless the checkpoint has all bytes.
        if upload.checkpoints.size < upload.size and (
            upload.size > QUICK_PUBLISH_BYTES or self._digest.size < upload.size
        ):
            await upload.checkpoints.now()
        await self._digest.catch_up(upload)
        self._digest.verify(upload.size)
        upload.set_digest(self._digest.hex(upload.size))
        await upload.publish()
        self._parts.traffic.ended(True, OK, self._handle.began_s)

    async def _fail(self, error: RaftmftError, *, is_last: bool, is_known: bool) -> None:
        await self._upload.end(keep=True)
        if is_scanner_outage(error):
            if not is_known:
                await self._delete()
        elif is_temporary(error):
            return
        elif is_last or reason_of(error) == "too large":
            await self._delete()
        self._parts.traffic.ended(True, FAILED, self._handle.began_s)
        await self._parts.failures.send(self._parts.failures.of_upload(self._upload, error))

    async def _delete(self) -> None:
        with suppress(RaftmftError):  # it expires in any case
            await self._parts.lookup.ask(DeleteResumable(self._upload.session, self._key, is_cancelled=False))

    def _release(self) -> None:
        self._digest.keep(self._upload.checkpoints.size)
        self._parts.handles.remove(self._handle)
        self._files.user.closed(self._upload)
        self._upload.ended()
