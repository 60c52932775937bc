"""Sends this member's chunks to the workers of other members (remote.py).

A request is [chunk id, length of its content, whether it is suspect]. The reply's payload is the stored chunk, or empty
if it is not here. The receiver hashes it, so this side does not. After a mismatch, the receiver reports the chunk as
suspect. This side then verifies its copy instead of sending it, and has the node repair it if necessary.

A chunk whose location is in the shared cache and whose data is in the page cache is sent without a task, a thread or a
message to the node. Other locations are requested from the node in batches.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from concurrent.futures import Executor
from contextlib import suppress
from itertools import islice
from typing import Any

from raftmft.core.manifest import CHUNK_SIZE, ENCRYPTION_BYTES, ID_SIZE
from raftmft.errors import RaftmftError
from raftmft.files.node_link import NodeLink
from raftmft.store.contentkeys import Bytes
from raftmft.store.errors import ChunkCorrupt
from raftmft.store.format import Location, make_location
from raftmft.store.segments import SegmentReader
from raftmft.store.shared_places import SharedPlaces
from raftmft.transport.connection import Incoming
from raftmft.transport.peers import Peers
from raftmft.wire.worker.chunks import BadChunk, LocateChunks, SharePlaces

GET = "get"
MAX_READING_BYTES = 8 << 20
"""Limits the chunks that wait for the node or the disk. Each counts as at least LEAST_BYTES."""
LEAST_BYTES = 16 << 10
MAX_LOCATED = 256
"""The number of ids in one request to the node."""


class ChunkServer:
    """Answers the requests that arrive at one worker."""

    def __init__(self, peers: Peers, link: NodeLink, segments: SegmentReader, threads: Executor) -> None:
        self._link = link
        self._segments = segments
        self._threads = threads
        self.places: SharedPlaces | None = None
        """The shared cache of locations, once the node has passed it."""
        self._has_asked_for_places = False
        self._unlocated: dict[bytes, asyncio.Future[Location | None]] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        peers.handle(GET, self._handle, MAX_READING_BYTES)

    def _handle(self, request: Incoming) -> None:
        chunk_id, length, is_suspect = request.args
        if not (
            type(chunk_id) is bytes and len(chunk_id) == ID_SIZE and type(length) is int and 0 < length <= CHUNK_SIZE
        ):
            raise ValueError("the chunk's id or length is invalid")
        place = None if self.places is None or is_suspect else self.places.get(chunk_id)
        if place is not None and (data := self._segments.read_cached(place, chunk_id, verifies=False)):
            return _send(request, data, length)
        if self.places is None and not self._has_asked_for_places:
            self._has_asked_for_places = True
            self._spawn(self._ask_for_places())
        request.reserve(max(length, LEAST_BYTES))
        self._spawn(self._serve(request, place))

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _ask_for_places(self) -> None:
        with suppress(RaftmftError):  # without the cache, the node locates every chunk
            await self._link.request(SharePlaces())

    async def _serve(self, request: Incoming, cached_place: Location | None) -> None:
        chunk_id, length, is_suspect = request.args
        try:
            data = None if cached_place is None else await self._read(cached_place, chunk_id, verifies=False)
            if data is None and (place := await self._locate(chunk_id)) is not None:
                if self.places is not None:
                    self.places.put(chunk_id, *place)
                data = await self._read(place, chunk_id, verifies=bool(is_suspect))
        except (RaftmftError, OSError) as error:
            request.refuse(f"the chunk cannot be read: {error}")
        else:
            _send(request, b"" if data is None or is_suspect else data, length)

    async def _read(self, place: Location, chunk_id: bytes, *, verifies: bool) -> Bytes | None:
        """Returns the chunk, or reports the copy and returns None. The node ignores a report of an outdated place."""
        if data := self._segments.read_cached(place, chunk_id, verifies=verifies):
            return data
        read = self._segments.read if verifies else self._segments.read_unverified
        try:
            return await asyncio.get_running_loop().run_in_executor(self._threads, read, place, chunk_id)
        except ChunkCorrupt:
            if self.places is not None:
                self.places.discard(chunk_id)
            self._link.notify(BadChunk(chunk_id, place.segment, place.offset))
            return None

    def _locate(self, chunk_id: bytes) -> asyncio.Future[Location | None]:
        if not self._unlocated:
            self._spawn(self._locate_all())
        return self._unlocated.setdefault(chunk_id, asyncio.get_running_loop().create_future())

    async def _locate_all(self) -> None:
        """Sends one request at a time, so that the batches grow with the load on the node."""
        while ids := list(islice(self._unlocated, MAX_LOCATED)):
            try:
                places = await self._link.request(LocateChunks(ids))
            except RaftmftError as error:
                for chunk_id in ids:
                    self._unlocated.pop(chunk_id).set_exception(error)
            else:
                for chunk_id, place in zip(ids, places, strict=True):
                    self._unlocated.pop(chunk_id).set_result(None if place is None else make_location(place))


def _send(request: Incoming, stored: Bytes, length: int) -> None:
    request.reply(None, stored, is_encrypted=len(stored) == length + ENCRYPTION_BYTES)
