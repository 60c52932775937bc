"""Writes the content to one file on the partner's server, and continues a file that an earlier attempt left there.

The size of such a leftover proves nothing: pipelined writes can leave holes, and the content may have changed since.
So a leftover is read back and compared. The saved progress replaces that comparison only where the server refuses
reading, or where reading would use up the attempt's time. It names the bytes that the server acknowledged and their
hash, so it never applies to other content.

Object-store gateways may refuse a write at an offset, ignore the offset, or empty the file when it is opened. A resumed
file is therefore checked after OPEN, before CLOSE and after CLOSE, and is sent from its start if a check fails.

CLOSE tells the partner that a file is complete, so it is never sent after an error.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections import deque
from collections.abc import Awaitable
from contextlib import suppress
from dataclasses import replace

import asyncssh

from raftmft.immutable import immutable
from raftmft.outbound.push_link import READ_BACK_SHARE, PushJournal, PushSource, PushStage
from raftmft.outbound.sftp.reading import read_range
from raftmft.outbound.sftp.session import write_request_bytes

MAX_WRITE_BYTES = 256 << 10
MAX_PENDING_BYTES = 4 << 20
MAX_PENDING_WRITES = 128
MIN_READ_BYTES = 64 << 10
MAX_READ_BYTES = 4 << 20
NOTE_EVERY_BYTES = 128 << 10
NOT_FOUND = (asyncssh.SFTPNoSuchFile, asyncssh.SFTPNoSuchPath)
DISCONNECTED = (asyncssh.SFTPConnectionLost, asyncssh.SFTPNoConnection)


class CannotResume(Exception):
    """The server did not continue the file correctly. It must be written from its start, in a new session."""


@immutable
class StatResult:
    """The answer to a STAT. If the server refused it, the name is neither `present` nor `absent`."""

    present: bool = False
    absent: bool = False
    is_directory: bool = False
    size: int = 0
    version: str = ""


@immutable
class Comparison:
    """How a remote file relates to the content.

    Its first `good_bytes` are correct. It is `complete` if it equals the content, and `torn` if it is what an
    interrupted upload of the content could leave. `read_error` is set if the server refused to read it.
    """

    good_bytes: int = 0
    complete: bool = False
    torn: bool = False
    read_error: asyncssh.SFTPError | None = None


async def refusal_of(request: Awaitable[object]) -> asyncssh.SFTPError | None:
    """Returns the server's error, or None on success. A lost connection is raised, as its outcome is unknown."""
    try:
        await request
    except DISCONNECTED:
        raise
    except asyncssh.SFTPError as error:
        return error
    return None


async def close_file(file: asyncssh.SFTPClientFile) -> None:
    """Returns only if the server has acknowledged CLOSE."""
    if not file._handler._writer:  # asyncssh would report success without sending CLOSE
        raise asyncssh.SFTPConnectionLost("Connection closed")
    await file.close()


async def look_up(sftp: asyncssh.SFTPClient, path: bytes, *, strict: bool = False) -> StatResult:
    """Sends a STAT. If `strict`, an error that may be temporary is raised."""
    try:
        attributes = await sftp.stat(path)
    except NOT_FOUND:
        return StatResult(absent=True)
    except asyncssh.SFTPPermissionDenied, asyncssh.SFTPOpUnsupported:
        return StatResult()
    except asyncssh.SFTPError as error:
        if strict or isinstance(error, DISCONNECTED):
            raise
        return StatResult()
    return StatResult(
        present=True,
        is_directory=attributes.type == asyncssh.FILEXFER_TYPE_DIRECTORY,
        size=attributes.size or 0,
        version=f"{attributes.size} {attributes.mtime}",
    )


class Transfer:
    """Compares and writes remote files in one SFTP session. Call `check_progress` first."""

    def __init__(self, sftp: asyncssh.SFTPClient, source: PushSource, journal: PushJournal, timeout_s: float) -> None:
        self._sftp = sftp
        self._source = source
        self._journal = journal
        self._read_back_s = timeout_s * READ_BACK_SHARE
        self._acknowledged_bytes = 0

    async def check_progress(self) -> bool:
        """Checks the saved progress against the content. Returns whether an earlier attempt may have closed it."""
        progress = self._journal.progress
        if not await self._source.begins_with(progress):
            return False
        self._acknowledged_bytes = progress.offset
        return progress.stage == PushStage.CLOSING and await self._source.at_end()

    async def compare(self, path: bytes, size: int, *, written_by_us: bool) -> Comparison:
        """Compares a remote file of `size` bytes with the content. The progress applies only if `written_by_us`."""
        trusted_bytes = min(size, self._acknowledged_bytes) if written_by_us else 0
        try:
            async with self._sftp.open(path, "rb") as file:
                return await self._read_back(file, size, trusted_bytes)
        except DISCONNECTED:
            raise
        except asyncssh.SFTPError as error:
            if not written_by_us:
                return Comparison(read_error=error)
            await self._source.seek(size)
            max_size = self._journal.progress.max_size
            if self._source.position < size or (max_size is not None and size > max_size):
                return Comparison(read_error=error)
            complete = trusted_bytes == size and await self._source.at_end()
            # A file that lacks acknowledged bytes may be someone else's, unless it is an unpublished upload.
            torn = size >= self._acknowledged_bytes or isinstance(error, NOT_FOUND)
            return Comparison(trusted_bytes, complete, torn, error)

    async def _read_back(self, file: asyncssh.SFTPClientFile, size: int, trusted_bytes: int) -> Comparison:
        source = self._source
        await source.seek(0)
        deadline = time.monotonic() + self._read_back_s
        count = MIN_READ_BYTES
        while (offset := source.position) < size:
            if 0 < offset < trusted_bytes and time.monotonic() > deadline:
                await source.seek(trusted_bytes)
                continue
            if not (ours := await source.read(min(count, size - offset))):
                return Comparison()
            theirs = await read_range(file, offset, len(ours))
            if theirs != ours:
                good_bytes = offset + len(os.path.commonprefix([ours, theirs]))
                is_hole = all(their in (our, 0) for our, their in zip(ours, theirs, strict=False))
                is_tail = 0 < trusted_bytes <= good_bytes and size - good_bytes <= MAX_PENDING_BYTES
                await source.seek(size)
                if source.position < size:
                    return Comparison()
                return Comparison(good_bytes, torn=good_bytes >= trusted_bytes and (is_hole or is_tail))
            count = min(2 * count, MAX_READ_BYTES)
        if await file.read(1, size):  # STAT reported too small a size, or none
            return Comparison()
        return Comparison(size, complete=await source.at_end(), torn=True)

    async def resume(self, path: bytes, leftover: Comparison) -> bool:
        """Completes a leftover. Returns False if it must be written from its start. Raises CannotResume."""
        if leftover.complete and not leftover.read_error:
            return True
        if not leftover.good_bytes and not leftover.complete:
            return False
        # A complete but unreadable file is opened and closed too: raftmft's STAT also reports unfinished uploads.
        try:
            file = await self._sftp.open(path, asyncssh.FXF_WRITE, encoding=None)
        except DISCONNECTED:
            raise
        except (asyncssh.SFTPPermissionDenied, asyncssh.SFTPOpUnsupported, *NOT_FOUND):
            return leftover.complete
        except asyncssh.SFTPError:
            return False
        size = await self.size_of(file, path)
        if size == 0:
            await self.write(file)
            return True
        if size is None or size < leftover.good_bytes:
            raise CannotResume
        if error := await refusal_of(self._send(file, leftover.good_bytes, size)):
            if (await self.size_of(file, path) or 0) > size:  # offsets work, so the error has another cause
                raise error
            raise CannotResume
        total = self._source.position
        if await self.size_of(file, path) != total or await refusal_of(self._close(file)):
            raise CannotResume
        await self._check_closed(path, total)
        return True

    async def write(self, file: asyncssh.SFTPClientFile) -> None:
        """Writes all content to an empty file, and closes it."""
        await self._send(file, 0, 0)
        await self._close(file)

    async def size_of(self, file: asyncssh.SFTPClientFile, path: bytes) -> int | None:
        """Returns the size of an open file, or None if the server does not report it."""
        with suppress(asyncssh.SFTPError):
            return (await file.stat()).size
        entry = await look_up(self._sftp, path)
        return entry.size if entry.present else None

    async def _check_closed(self, path: bytes, total: int) -> None:
        entry = await look_up(self._sftp, path)
        if entry.present and entry.size != total:
            raise CannotResume
        await self._source.seek(0)
        head = await self._source.read(MIN_READ_BYTES)
        with suppress(asyncssh.SFTPError):  # the file may be unreadable, or collected already
            async with self._sftp.open(path, "rb") as file:
                if await read_range(file, 0, len(head)) != head:
                    raise CannotResume

    async def _send(self, file: asyncssh.SFTPClientFile, offset: int, size: int) -> None:
        """Writes from `offset` on to a file of `size` bytes, and notes how much was acknowledged without a gap."""

        def note(unsent_bytes: int) -> None:
            self._journal.note(replace(acknowledged, max_size=max(size, source.position + unsent_bytes)))

        source = self._source
        await source.seek(offset)
        acknowledged = replace(self._journal.progress, stage=PushStage.WRITING, offset=offset, digest=source.digest)
        until_next_note_bytes = MAX_PENDING_BYTES + NOTE_EVERY_BYTES  # the process can be killed at any time
        note(until_next_note_bytes)
        block_bytes = min(write_request_bytes(file), MAX_WRITE_BYTES)
        max_pending = min(MAX_PENDING_WRITES, MAX_PENDING_BYTES // block_bytes)
        pending: deque[tuple[asyncio.Task[int], int, str]] = deque()
        try:
            while (block := await source.read(block_bytes)) or pending:
                if block:
                    write = asyncio.create_task(file.write(block, source.position - len(block)))
                    pending.append((write, source.position, source.digest))
                while pending and (not block or len(pending) >= max_pending or pending[0][0].done()):
                    write, end, digest = pending.popleft()
                    await write
                    acknowledged = replace(acknowledged, offset=end, digest=digest)
                    if end - self._journal.progress.offset >= NOTE_EVERY_BYTES:
                        self._journal.checkpoint_if_due(acknowledged, end - offset)
                        note(until_next_note_bytes)
        finally:
            note(0)
            await asyncio.gather(*(write for write, _, _ in pending), return_exceptions=True)

    async def _close(self, file: asyncssh.SFTPClientFile) -> None:
        async def sync_and_close() -> None:
            with suppress(asyncssh.SFTPOpUnsupported):
                await sync
            await close_file(file)

        sync = asyncio.create_task(file.fsync())  # during the commit; CLOSE waits for both
        written = self._journal.progress
        await self._journal.save(replace(written, stage=PushStage.CLOSING))
        if error := await refusal_of(sync_and_close()):
            self._journal.note(replace(written, offset=0, digest=""))  # the server may have dropped any of the writes
            raise error
