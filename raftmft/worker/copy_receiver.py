"""Stores the copies that workers of other members send (copy_sender.py), and forwards them along their chains.

Copies are stored in batches, one batch at a time, while the next one arrives:

1. One call in a thread verifies the chunks, appends them and syncs the segment.
2. One request has the node index them (node/chunks/incoming.py).
3. They are acknowledged. Each is thus durable, and can be found without this worker.
4. Full segments are finished. The node may therefore reclaim whatever it has not indexed in a finished segment.

The copies have segments of their own, so that their syncs and those of this worker's uploads do not wait for each
other. As in cluster/bulk_server.py, a chunk that is already stored is appended again unless `dedup.scope` is cluster.

Forwarding and storing do not wait for each other. Forwarded chunks may use only a part of MAX_RECEIVED_BYTES, so a slow
next member never stops this one from receiving. If forwarding is refused, the sender makes those copies itself.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial

from raftmft.core.manifest import CHUNK_SIZE, ID_SIZE, MAX_STORED
from raftmft.errors import RaftmftError
from raftmft.files.node_link import NodeLink
from raftmft.files.write.disk_thread import MAX_BATCH_CALLS, DiskThread
from raftmft.files.write.outbox import Encoded
from raftmft.store.errors import StoreBroken, StoreFull
from raftmft.store.format import Location
from raftmft.store.writer import SegmentWriter
from raftmft.transport.connection import Incoming
from raftmft.transport.peers import Peers
from raftmft.wire.worker.copies import CopiesDelayed, CopiesStored, TouchChunks
from raftmft.worker.copy_sender import PUT, send_along

log = logging.getLogger(__name__)

MAX_RECEIVED_BYTES = 32 << 20
"""Limits the received chunks that are being stored or forwarded. Beyond it, TCP slows the senders down."""
MAX_FORWARDED_CHUNKS = 24
MAX_BATCH_CHUNKS = 64
GATHER_S = 0.005
"""Within a long series of full chunks, a batch waits this long for each further one, until it has MAX_BATCH_CALLS."""
REPORT_DELAY_S = 0.2
"""While a batch waits for the disk, the node is informed this often, so that it can report a stalled disk."""


class _Copy:
    """A received request. `left` contains the members of its chain whose results have not been sent."""

    __slots__ = ("request", "left")

    def __init__(self, request: Incoming, members: Sequence[str]) -> None:
        self.request = request
        self.left = set(members)

    def answer(self, member: str, refusal: str) -> None:
        """Sends the result for one member."""
        self.left.remove(member)
        if self.left:
            self.request.progress((member, refusal))
        else:
            self.request.reply((member, refusal))


class CopyReceiver:
    """Serves the request PUT. `on_broken` is called when the disk has failed, and should end the process."""

    def __init__(self, link: NodeLink, peers: Peers, segments: SegmentWriter, on_broken: Callable[[str], None]) -> None:
        self._link = link
        self._peers = peers
        self._segments = segments
        self._on_broken = on_broken
        self.deduplicates = False
        """Whether a copy that this member already has makes a new one unnecessary."""
        self._thread = DiskThread("copies")
        self._waiting: deque[tuple[_Copy, Encoded]] = deque()
        self._unsynced_bytes = self._full_in_series = 0
        self._forwarded: set[_Copy] = set()
        self._storing: asyncio.Task[None] | None = None
        self._lock = asyncio.Lock()
        peers.handle(PUT, self._receive, max_bytes=MAX_RECEIVED_BYTES)

    async def tidy(self, *, finish: bool) -> None:
        """Like ChunkWriter.tidy, between two batches."""
        async with self._lock:
            await self._on_disk(self._segments.roll if finish else self._segments.trim)
            await self._finish_segments()

    def _receive(self, request: Incoming) -> None:
        chunk_id, then = request.args
        me = self._peers.view.me
        if not (
            isinstance(chunk_id, bytes)
            and len(chunk_id) == ID_SIZE
            and 0 < len(request.payload) <= MAX_STORED
            and isinstance(then, list)
            and all(isinstance(member, str) for member in then)
            and len({me, request.member, *then}) == len(then) + 2
        ):
            raise RaftmftError("the request is malformed, or its chain contains a loop")
        copy = _Copy(request, [me, *then])
        chunk = Encoded(chunk_id, request.payload, request.is_encrypted)
        if then:
            self._forward(copy, chunk, then)
        self._waiting.append((copy, chunk))
        self._unsynced_bytes += len(chunk.stored)
        self._full_in_series = self._full_in_series + 1 if len(chunk.stored) >= CHUNK_SIZE else 0
        if self._storing is None:
            self._storing = asyncio.get_running_loop().create_task(self._store_waiting(me))

    def _forward(self, copy: _Copy, chunk: Encoded, then: list[str]) -> None:
        def answered(member: str, refusal: str) -> None:
            copy.answer(member, refusal)
            if copy.left.isdisjoint(then):
                self._forwarded.discard(copy)

        def failed(reason: str) -> None:
            for member in copy.left.intersection(then):
                answered(member, reason)

        if len(self._forwarded) >= MAX_FORWARDED_CHUNKS:
            failed("too much data is already waiting to be forwarded")
        else:
            self._forwarded.add(copy)
            send_along(self._peers, then, chunk, answered, failed)

    async def _store_waiting(self, me: str) -> None:
        try:
            while self._waiting:
                await self._gather()
                async with self._lock:
                    await self._store_batch(me)
                    await self._finish_segments()
        finally:
            self._storing = None

    async def _gather(self) -> None:
        """Waits for the rest of the sender's batch. A small file, or the short end of a large one, does not wait."""
        count = 0
        while count < len(self._waiting) < MAX_BATCH_CALLS < self._full_in_series:
            count = len(self._waiting)
            await asyncio.sleep(GATHER_S)

    async def _store_batch(self, me: str) -> None:
        batch = [self._waiting.popleft() for _ in range(min(len(self._waiting), MAX_BATCH_CHUNKS))]
        try:
            refusals = await self._store([chunk for _, chunk in batch])
        except Exception as error:
            if not isinstance(error, RaftmftError):
                log.exception("received chunks could not be stored")
            refusals = [f"the chunk could not be stored: {error}"] * len(batch)
        for (copy, chunk), refusal in zip(batch, refusals, strict=True):
            self._unsynced_bytes -= len(chunk.stored)
            copy.answer(me, refusal)

    async def _store(self, chunks: list[Encoded]) -> list[str]:
        """Returns for each chunk "" if it is durable and indexed, or otherwise the reason."""
        new = dict(enumerate(chunks))
        if self.deduplicates:
            is_stored = await self._link.request(TouchChunks([chunk.id for chunk in chunks]))
            new = {number: chunk for number, chunk in new.items() if not is_stored[number]}
        places, refusals = await self._on_disk(partial(self._write, new))
        if places:
            await self._link.request(CopiesStored([(chunks[number].id, place) for number, place in places.items()]))
        return [refusals.get(number, "") for number in range(len(chunks))]

    def _write(self, chunks: dict[int, Encoded]) -> tuple[dict[int, Location], dict[int, str]]:
        """Verifies, appends and syncs the chunks. Returns the places of those that are stored, and the refusals."""
        refusals = {
            number: "the chunk does not match its hash: it was damaged in transit"
            for number, chunk in chunks.items()
            if not chunk.is_intact()
        }
        intact = [number for number in chunks if number not in refusals]
        is_direct = any(len(chunk.stored) >= CHUNK_SIZE for chunk in chunks.values())
        places: list[Location] = []
        try:
            while rest := intact[len(places) :]:
                places += self._segments.append_some([chunks[number][:2] for number in rest], is_direct=is_direct)
        except (StoreFull, OSError) as error:
            refusals.update(dict.fromkeys(rest, str(error) or "the chunk could not be stored"))
        self._segments.sync(finishes=False)
        return dict(zip(intact, places, strict=False)), refusals

    async def _finish_segments(self) -> None:
        if self._segments.has_full_segments:
            await self._on_disk(self._segments.sync)

    async def _on_disk[T](self, work: Callable[[], T]) -> T:
        """Runs `work` in the thread, and keeps the node informed if it takes long."""
        loop = asyncio.get_running_loop()
        began_s = time.monotonic()
        is_reported = False
        timer: asyncio.TimerHandle

        def report_delay() -> None:
            nonlocal is_reported, timer
            is_reported = True
            self._link.notify(CopiesDelayed(time.monotonic() - began_s, self._unsynced_bytes))
            timer = loop.call_later(REPORT_DELAY_S, report_delay)

        timer = loop.call_later(REPORT_DELAY_S, report_delay)
        try:
            return await self._thread.run(work)
        except StoreBroken as error:
            self._on_broken(str(error))
            raise
        finally:
            timer.cancel()
            if is_reported:
                self._link.notify(CopiesDelayed(0.0, 0))
