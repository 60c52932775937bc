"""Reads a remote file until the server reports its end.

A reported size only plans the requests. The request for the byte after it is sent together with the last ones, so a
correct size costs no further round trip. A short reply is not the end of a file; only the status EOF is.
"""

from __future__ import annotations

import asyncio
import sys
from collections import deque
from collections.abc import Generator
from concurrent.futures import Future
from contextlib import suppress
from functools import partial

import asyncssh

from raftmft.outbound import network
from raftmft.outbound.sftp.session import (
    MAX_PENDING_PIECES,
    SftpClientSession,
    abandon,
    piece_bytes,
    read_request_bytes,
)


def read_to_end(
    session: SftpClientSession,
    file: asyncssh.SFTPClientFile,
    offset: int,
    reported_size: int,
    *,
    end: int = sys.maxsize,
    pace: network.Pace = network.unpaced,
) -> Generator[bytes]:
    """Yields the content from `offset` to the file's end or to `end`, and closes the file. Raises as SftpClientSession
    does.
    """
    pending: deque[tuple[Future[bytes], int]] = deque()
    step = piece_bytes(read_request_bytes(file))
    requested = offset
    try:
        while offset < end:
            horizon = end if offset > reported_size else min(end, reported_size + 1)
            while requested < horizon and len(pending) < MAX_PENDING_PIECES:
                count = min(step, horizon - requested)
                read = read_range
                if requested < reported_size:
                    pace(count := min(count, reported_size - requested))
                elif requested == reported_size > 0:
                    read = _read_after_reported_size
                pending.append((session.submit(partial(read, file, requested, count)), count))
                requested += count
            future, count = pending.popleft()
            if piece := session.wait(future):
                if offset >= reported_size:
                    pace(len(piece))
                yield piece
            if len(piece) < count:
                return
            offset += count
    finally:
        abandon(session, file, (future for future, _ in pending))


async def read_range(file: asyncssh.SFTPClientFile, offset: int, size: int) -> bytes:
    """Returns `size` bytes, or fewer if the file ends."""
    step = read_request_bytes(file)
    if size <= step:
        return await _read_block(file, offset, size)
    blocks = [(start, min(step, offset + size - start)) for start in range(offset, offset + size, step)]
    results = await asyncio.gather(*(_read_block(file, *block) for block in blocks), return_exceptions=True)
    parts = []
    for (_, count), result in zip(blocks, results, strict=True):
        if isinstance(result, BaseException):
            raise result
        parts.append(result)
        if len(result) < count:
            break
    return b"".join(parts)


async def _read_block(file: asyncssh.SFTPClientFile, offset: int, size: int) -> bytes:
    """`file.read` would start a task for each request, and copy its reply three times."""
    data = b""
    with suppress(asyncssh.SFTPEOFError):
        while len(data) < size:
            piece, _ = await file._handler.read(file.handle, offset + len(data), size - len(data))
            if not piece:
                break
            data += piece
    return data[:size]


async def _read_after_reported_size(file: asyncssh.SFTPClientFile, offset: int, size: int) -> bytes:
    """Some servers answer FAILURE instead of EOF, and a mailbox has withdrawn the file after its last byte. That
    counts as the end only here, and only if it is repeated.
    """
    for _ in range(2):
        with suppress(asyncssh.SFTPFailure, asyncssh.SFTPNoSuchFile, asyncssh.SFTPPermissionDenied):
            return await read_range(file, offset, size)
    return b""
