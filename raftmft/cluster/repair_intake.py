"""Asks other members for their copies of missing chunks, and queues those chunks, while the walk continues."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager

import trio

from raftmft.cluster.repair_queue import RepairQueue, Wanted

MAX_ASKED = 2048
"""Missing chunks per request for the number of their copies."""
MAX_REQUESTS = 2
"""One request travels while the other is answered. More would delay Raft's messages, which share the peer link."""

Copies = Callable[[list[bytes]], Awaitable[Sequence[int]]]
"""Returns how many other members store each of the given chunks (at most MAX_ASKED)."""


class RepairIntake:
    """Keeps missing chunks until they are queued. The queue may grow at any time between `add` and `flush`."""

    _nursery: trio.Nursery

    def __init__(self, queue: RepairQueue, copies: Copies | None) -> None:
        self._queue = queue
        self._copies = copies
        self._found: list[Wanted] = []
        self._requests = 0
        self._answered = trio.lowlevel.ParkingLot()
        self.chunks = 0
        """The number of chunks that are not queued yet."""

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Allows calls of `add` and `flush`. Requests that are unanswered at the end are repeated in the next block."""
        async with trio.open_nursery() as self._nursery:
            yield
            self._nursery.cancel_scope.cancel()

    async def add(self, wanted: list[Wanted]) -> None:
        """Accepts missing chunks. Waits only if too many requests are unanswered, and accepts none if cancelled."""
        await self._start_requests(min_chunks=MAX_ASKED)
        self._found += wanted
        self.chunks += len(wanted)

    async def flush(self) -> None:
        """Waits until all chunks are queued."""
        while self.chunks:
            await self._start_requests(min_chunks=1)
            await self._answered.park()

    def clear(self) -> None:
        """Forgets all chunks. No request may be in progress."""
        assert not self._requests
        self._found = []
        self.chunks = 0

    async def _start_requests(self, min_chunks: int) -> None:
        """Starts requests for as long as at least `min_chunks` chunks are not part of any."""
        while len(self._found) >= min_chunks:
            while self._requests >= MAX_REQUESTS:
                await self._answered.park()
            self._requests += 1
            self._nursery.start_soon(self._ask, self._found[:MAX_ASKED])
            del self._found[:MAX_ASKED]

    async def _ask(self, wanted: list[Wanted]) -> None:
        ids = [chunk_id for _, chunk_id, _ in wanted]
        try:
            copies = [1] * len(ids) if self._copies is None else await self._copies(ids)
        except BaseException:
            self._found += wanted  # the walk has passed their positions
            raise
        finally:
            self._requests -= 1
        self._queue.add(wanted, copies)
        self.chunks -= len(wanted)
        self._answered.unpark_all()
