"""Computes digests of a file's content on the server.

Two kinds of digests are returned immediately: the BLAKE3 that was published with the file, if there is one
(write/upload.py), and digests of whole files that this node has computed before (node/services/digests.py). Others are
computed one chunk at a time in one thread of the worker, so that sessions take turns. The computation runs beside the
session's other requests and ends with the session.

A digest needs the right to read. A digest by path opens the file with the same command as a download, and therefore
appears in the audit log. A digest by handle keeps the file open until it is done, even if the handle is closed.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import AsyncGenerator, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing
from typing import NamedTuple, Protocol

from blake3 import blake3

from raftmft.core.manifest import CHUNK_SIZE
from raftmft.files.errors import FileError, Reason
from raftmft.files.handles import ReadFile, WriteHandle
from raftmft.files.limits import MAX_DATA
from raftmft.files.node_link import NodeLink
from raftmft.files.read.content import ChunkReader, Content
from raftmft.wire.worker.reads import DigestComputed


class _Hash(Protocol):
    @property
    def digest_size(self) -> int: ...

    def update(self, data: memoryview, /) -> object: ...

    def digest(self) -> bytes: ...


ALGORITHMS: dict[str, Callable[[], _Hash]] = {
    "md5": lambda: hashlib.md5(usedforsecurity=False),
    "sha1": lambda: hashlib.sha1(usedforsecurity=False),
    "sha256": hashlib.sha256,
    "blake3": blake3,
}
"""In the order in which they are announced. MD5 and SHA-1 are for clients that support nothing else."""
LEAST_BLOCK = 256
"""The minimum block size in the draft that specifies SFTP's check-file."""
MAX_REPLY = MAX_DATA
"""The most bytes of digests in one reply."""

Source = ReadFile | WriteHandle


class DigestRequest(NamedTuple):
    """Asks for a digest of each `block` bytes of a range, or for a single one if `block` is 0.

    `algorithms` is in the client's order of preference. A `length` of 0 means to the end of the file.
    """

    algorithms: list[str]
    offset: int = 0
    length: int = 0
    block: int = 0


class DigestService:
    """Computes digests for all sessions of one worker, one chunk at a time."""

    def __init__(self, link: NodeLink, reader: ChunkReader) -> None:
        self._link = link
        self._reader = reader
        self._threads = ThreadPoolExecutor(1, "digest")

    async def compute(self, session: int, source: Source, request: DigestRequest) -> tuple[str, bytes]:
        """Returns the name of the algorithm and the concatenated digests, one for each block.

        Raises FileError for an invalid request, and RaftmftError if the content cannot be read. Cancellation leaves
        nothing behind.
        """
        name = _chosen(request.algorithms)
        size = source.size if isinstance(source, ReadFile) else source.upload.size
        if request.offset > size:
            raise FileError(Reason.FAILED, f"offset {request.offset} is beyond the end of the file ({size} bytes)")
        end = min(size, request.offset + request.length) if request.length else size
        block = request.block
        if 0 < block < LEAST_BLOCK:
            raise FileError(Reason.FAILED, f"block size must be at least {LEAST_BLOCK} bytes, or 0 for a single digest")
        each = ALGORITHMS[name]().digest_size
        if block and -(-(end - request.offset) // block) * each > MAX_REPLY:
            raise FileError(
                Reason.FAILED,
                f"the reply would have more than {MAX_REPLY // each} digests; "
                "request larger blocks or a part of the file",
            )
        is_whole = isinstance(source, ReadFile) and not request.offset and end == size and not 0 < block < size
        if isinstance(source, ReadFile) and is_whole and size and name in source.digests:
            return name, bytes.fromhex(source.digests[name])
        blocks = _Blocks(ALGORITHMS[name], block)
        async with aclosing(self._pieces(source, request.offset, end)) as pieces:
            async for piece in pieces:
                await asyncio.get_running_loop().run_in_executor(self._threads, blocks.feed, piece)
        digests = blocks.end()
        if isinstance(source, ReadFile) and is_whole and size:
            source.digests[name] = digests.hex()
            self._link.notify(DigestComputed(session, source.file, source.version, name, digests.hex()))
        return name, digests

    async def _pieces(self, source: Source, start: int, end: int) -> AsyncGenerator[memoryview]:
        # A separate reader leaves the handle's cache and read-ahead undisturbed, and works after the handle is closed.
        content = Content(self._reader, source.content.manifest) if isinstance(source, ReadFile) else None
        try:
            while start < end:
                slot, position = divmod(start, CHUNK_SIZE)
                count = min(CHUNK_SIZE - position, end - start)
                if content is None:
                    assert isinstance(source, WriteHandle)
                    piece = memoryview(await source.upload.read(start, count))
                    if len(piece) < count:
                        raise FileError(Reason.FAILED, "the file was truncated while its digest was being computed")
                else:
                    if start + count < end:
                        content.ahead(slot + 1)
                    piece = memoryview(await content.chunk(slot))[position : position + count]
                yield piece
                start += count
        finally:
            if content is not None:
                content.close()


class _Blocks:
    """Hashes consecutive blocks of `size` bytes, or all input if `size` is 0. `feed` is called in a thread."""

    def __init__(self, new: Callable[[], _Hash], size: int) -> None:
        self._new = new
        self._size = size
        self._hash = new()
        self._left = size
        self._done = bytearray()

    def feed(self, piece: memoryview) -> None:
        """Hashes the next bytes."""
        while self._size and len(piece) >= self._left:
            self._hash.update(piece[: self._left])
            piece = piece[self._left :]
            self._done += self._hash.digest()
            self._hash = self._new()
            self._left = self._size
        self._hash.update(piece)
        self._left -= len(piece)

    def end(self) -> bytes:
        """Returns all digests.

        The last block may be short. Empty input has one digest if `size` is 0, otherwise none.
        """
        if not self._size or self._left < self._size:
            self._done += self._hash.digest()
        return bytes(self._done)


def _chosen(algorithms: list[str]) -> str:
    """Returns the first supported algorithm in the client's list."""
    for name in algorithms:
        if name in ALGORITHMS:
            return name
    raise FileError(Reason.FAILED, f"no supported digest algorithm was requested; use one of {', '.join(ALGORITHMS)}")
