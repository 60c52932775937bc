"""Chunks on their way to disk and to other members.

`append` encrypts a chunk (contentkeys.py), hashes it and puts it into this worker's own segment (page cache), in one
worker thread, so that chunks are hashed in the order asked. `offer` asks the node whether the owners have a chunk
already (node/chunks/dedup.py), which is then neither appended nor put. `put` has the node copy it to other owners
meanwhile. `sync` makes everything appended before the call durable; calls that come while a sync runs share the next
one. A worker must not send publish or checkpoint before its own `sync` and every `put` of the content have returned.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Container
from concurrent.futures import ThreadPoolExecutor

from blake3 import blake3

from raftmft.core.manifest import MAX_STORED
from raftmft.errors import RaftmftError
from raftmft.files.node_link import NodeLink
from raftmft.store.contentkeys import ContentKeys
from raftmft.store.errors import StoreBroken, StoreFull
from raftmft.store.segments import Location, SegmentWriter
from raftmft.wire.worker.chunks import OfferChunk, PassChunk, PutChunk

log = logging.getLogger(__name__)

MAX_IN_FLIGHT = 64
"""Chunks of one worker that are appended but not yet acknowledged by enough other owners."""

Buffer = bytes | bytearray


class ChunkWriter:
    """The one writer of this worker's segments. `on_broken` is called when the disk failed: nothing that it was
    asked after that is ever acknowledged, and the process should end (fsyncgate).
    """

    def __init__(self, link: NodeLink, directory: str, writer: str, segment_bytes: int,
                 on_broken: Callable[[str], None], keys: ContentKeys | None = None) -> None:
        self._link, self._keys = link, keys or ContentKeys()
        self._segments = SegmentWriter(directory, writer, segment_bytes)
        self._on_broken = on_broken
        self._appending = ThreadPoolExecutor(1, "append")
        self._room = memoryview(bytearray(MAX_STORED))
        self._syncing = ThreadPoolExecutor(1, "sync")
        self._sync_lock = asyncio.Lock()
        self._next_sync: asyncio.Task[None] | None = None
        self.in_flight = asyncio.Semaphore(MAX_IN_FLIGHT)

    async def identify(self, data: Buffer, digest: blake3 | None = None) -> bytes:
        """The id of the chunk that the data would be now; nothing is stored. `digest`, if given, is fed the data, which
        must not change meanwhile.
        """
        return await asyncio.get_running_loop().run_in_executor(
            self._appending, lambda: self._chunk(data, digest)[0])

    async def append(self, data: Buffer, digest: blake3 | None = None, known: Container[bytes] = (), *,
                     is_index: bool = False) -> tuple[bytes, Location | None]:
        """The id of the chunk and its place, where it can be read, but is not durable; no place, and nothing appended,
        if the id is in `known`. `digest` as of `identify`.

        `data` must not change until this returns. RaftmftError (StoreFull, StoreBroken) if it cannot; cancelled, the
        chunk is appended all the same and nothing refers to it.
        """
        try:
            return await asyncio.get_running_loop().run_in_executor(
                self._appending, self._append, data, digest, known, is_index)
        except StoreBroken as error:
            self._on_broken(str(error))
            raise
        except OSError as error:
            raise RaftmftError(f"this node cannot write to its disk: {error.strerror}") from error

    async def put(self, upload: int, chunk_id: bytes, place: Location, *, is_index: bool = False) -> None:
        """Returns once enough other owners hold the chunk durably. Raises what the node answers."""
        await self._link.request(PutChunk(upload, chunk_id, place.segment, place.offset, place.length, is_index))

    async def pass_on(self, upload: int, data: Buffer, *, is_index: bool = False) -> bytes:
        """For a chunk that was refused by `append` since this disk is full: enough other members hold it durably when
        this returns its id.
        """
        chunk_id, stored = await asyncio.get_running_loop().run_in_executor(
            self._appending, self._copy, data, is_index)
        await self._link.request(PassChunk(upload, chunk_id, stored, is_index))
        return chunk_id

    async def offer(self, upload: int, chunk_id: bytes) -> bool:
        """Whether a write quorum of the owners has the chunk durably, and the user may know: then it is stored."""
        return await self._link.request(OfferChunk(upload, chunk_id))

    async def store(self, upload: int, data: Buffer, *, is_index: bool = False) -> bytes:
        """append and put, within the bound of chunks in flight; gives the id."""
        async with self.in_flight:
            try:
                chunk_id, place = await self.append(data, is_index=is_index)
            except StoreFull:
                return await self.pass_on(upload, data, is_index=is_index)
            assert place is not None
            del data  # it need not stay in memory while it is copied
            await self.put(upload, chunk_id, place, is_index=is_index)
            return chunk_id

    async def sync(self) -> None:
        """Everything whose append had returned is durable. StoreBroken if the disk failed.

        Cancelled: the sync goes on for whoever else waits.
        """
        if self._next_sync is None:
            self._next_sync = asyncio.get_running_loop().create_task(self._sync())
        await asyncio.shield(self._next_sync)

    async def tidy(self, *, finish: bool) -> None:
        """What was allocated ahead is given back; with `finish`, the segment is finished, and the next chunk begins
        another. StoreBroken.
        """
        tidy = self._segments.roll if finish else self._segments.trim
        await asyncio.get_running_loop().run_in_executor(self._appending, tidy)
        if finish:
            await self.sync()

    async def _sync(self) -> None:
        async with self._sync_lock:
            self._next_sync = None  # later callers may have appended after this sync began
            try:
                await asyncio.get_running_loop().run_in_executor(self._syncing, self._segments.sync)
            except StoreBroken as error:
                self._on_broken(str(error))
                raise

    def _append(self, data: Buffer, digest: blake3 | None, known: Container[bytes],
                is_index: bool) -> tuple[bytes, Location | None]:
        chunk_id, stored = self._chunk(data, digest, is_index)
        return chunk_id, None if chunk_id in known else self._segments.append(chunk_id, stored)

    def _copy(self, data: Buffer, is_index: bool) -> tuple[bytes, bytes]:
        chunk_id, stored = self._chunk(data, None, is_index)
        return chunk_id, bytes(stored)

    def _chunk(self, data: Buffer, digest: blake3 | None, is_index: bool = False) -> tuple[bytes, Buffer | memoryview]:
        """The id, and what is to be stored, which stands until the next call."""
        if digest is not None:
            digest.update(data)
        stored = data if is_index else self._keys.encrypt(data, self._room)
        return blake3(stored).digest(), stored
