"""Fetches chunks for repair in concurrent batches, within a byte budget and with pauses for busy clients."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator, Mapping

import trio

from raftmft.cluster.fetcher import ChunkFetcher
from raftmft.cluster.local_chunks import ChunkLocation, LocalChunks
from raftmft.core.manifest import CHUNK_SIZE, ENCRYPTION_BYTES
from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.store.errors import StoreFull
from raftmft.wire import peer

log = logging.getLogger(__name__)

MAX_BATCHES = 8
"""Concurrent batches, of up to 1 MiB each. This is below the ChunkFetcher's limit, so that downloads can still
fetch.
"""
SYNC_BYTES = 8 << 20
"""A sync begins in the background after this much content, so that the disk works while further batches arrive."""
BUSY_REST = 2.0
"""While clients are busy, repair rests this many times as long as it has worked. Clients get about half of a contended
CPU, disk or link while it works, which leaves them five sixths of it in total.
"""
BUSY_ENTRIES_S = 4.0
"""Clients count as busy above this many log entries per second. It is low because a session needs two round trips
between members per small file, and repair itself slows it down further.
"""
SHORTEST_WORK_S = 0.05
LONGEST_REST_S = 5.0
BURST_S = 0.5
"""How long batches are started between two rests. Each burst loses a round trip, so it must last for many of them."""
MAX_HOLD_S = 60.0
"""The longest that a batch waits for copies that are on their way over a slow line."""
LOOK_EVERY_S = 0.5
"""How soon a wait for the budget notices a new rate."""


class RateBudget:
    """Limits all repair on this member to `rate()` bytes per second, where 0 means no limit."""

    def __init__(self, rate: Callable[[], int] = lambda: 0) -> None:
        self._rate = rate
        self._debt = 0.0
        self._debt_at = float("-inf")
        self._turn = trio.Lock()
        self.held_until = float("-inf")
        """The trio time until which copies are known to be on their way over a slow line."""

    async def wait_for_copies(self) -> None:
        """Waits for those copies, so that they are not fetched too."""
        give_up = trio.current_time() + MAX_HOLD_S
        while trio.current_time() < (until := min(self.held_until, give_up)):
            await trio.sleep_until(until)

    async def take(self, size: int) -> None:
        """Waits until the earlier bytes are paid for, and charges `size`. Unused time is not saved up."""
        async with self._turn:
            while rate := self._rate():
                now = trio.current_time()
                self._debt = max(0.0, self._debt - (now - self._debt_at) * rate)
                self._debt_at = now
                if self._debt < 1:
                    self._debt += size
                    return
                await trio.sleep(min(LOOK_EVERY_S, self._debt / rate))

    def refund(self, size: int) -> None:
        """Returns bytes that were charged but not transferred."""
        self._debt = max(0.0, self._debt - size)


class RepairPipeline:
    """Fetches for one task at a time. `is_busy()` returns whether clients need the disks and the network."""

    def __init__(
        self, local_chunks: LocalChunks, fetcher: ChunkFetcher, budget: RateBudget, is_busy: Callable[[], bool]
    ) -> None:
        self._local_chunks = local_chunks
        self._fetcher = fetcher
        self._budget = budget
        self._is_busy = is_busy
        self._singles = trio.CapacityLimiter(MAX_BATCHES)
        self._unsynced: dict[str, ChunkLocation] = {}
        """For each segment, the last chunk in it that has to be synced."""
        self._working_since = 0.0
        self.fetched = self.fetched_bytes = 0
        self.lacked_space = False
        """Whether a chunk could not be stored for lack of space since the caller last reset this."""

    def begin(self) -> None:
        """Records the end of an idle period."""
        self._working_since = trio.current_time()

    async def rest(self) -> None:
        """Yields. While clients are busy, pauses in proportion to the time since the previous pause."""
        worked_s = trio.current_time() - self._working_since
        if worked_s < SHORTEST_WORK_S:
            await trio.lowlevel.checkpoint()
        else:
            rest_s = min(LONGEST_REST_S, BUSY_REST * worked_s) if self._is_busy() else 0
            await trio.sleep(rest_s)
            self.begin()

    async def absent(self, ids: list[bytes]) -> list[bytes]:
        """Returns those of the chunks that are not stored here. The next `sync` makes the others durable."""
        places = await self._local_chunks.find_many(ids)
        self._note_unsynced([place for place in places if place is not None])
        return [chunk_id for chunk_id, place in zip(ids, places, strict=True) if place is None]

    async def sync(self) -> None:
        """Makes all found and fetched chunks durable. Raises RaftmftError if that fails, and the node then stops."""
        await self._local_chunks.durable(*self._unsynced.values())
        self._unsynced.clear()

    async def fetch(self, sizes: Mapping[bytes, int], is_obsolete: Callable[[], bool]) -> set[bytes]:
        """Fetches those of the chunks that are not stored here, given their approximate sizes. Returns the ones that
        remain absent, because they failed or because `is_obsolete()` ended the work.
        """
        absent = set(sizes)
        batches = _batches(sizes)
        slots = trio.Semaphore(MAX_BATCHES)

        async def run(ids: list[bytes], charged: int) -> None:
            places = await self._fetch_batch(ids, is_obsolete)
            size = sum([place.length for place in places.values()])
            self._note_unsynced(list(places.values()))
            if self.fetched_bytes % SYNC_BYTES + size >= SYNC_BYTES:
                self._local_chunks.request_sync()
            self.fetched += len(places)
            self.fetched_bytes += size
            self._budget.refund(charged - size)
            absent.difference_update(places)
            slots.release()

        batch = next(batches, None)
        while batch and not is_obsolete():
            async with trio.open_nursery() as nursery:
                while batch:
                    await slots.acquire()
                    if is_obsolete() or self._is_rest_due():
                        slots.release()
                        break
                    await self._budget.wait_for_copies()
                    ids = await self.absent(batch)
                    if len(ids) < len(batch):
                        absent -= set(batch).difference(ids)
                    size = sum([sizes[chunk_id] for chunk_id in ids])
                    await self._charge_budget(size)
                    nursery.start_soon(run, ids, size)
                    batch = next(batches, None)
            await self.rest()
        return absent

    def _is_rest_due(self) -> bool:
        return trio.current_time() - self._working_since >= BURST_S and self._is_busy()

    async def _charge_budget(self, size: int) -> None:
        began = trio.current_time()
        await self._budget.take(size)
        self._working_since += trio.current_time() - began  # waiting for the budget is a pause already

    async def _fetch_batch(self, ids: list[bytes], is_obsolete: Callable[[], bool]) -> dict[bytes, ChunkLocation]:
        try:
            places, singles = await self._fetcher.fetch_many(ids)
        except (RaftmftError, OSError) as error:
            if isinstance(error, StoreFull):
                self.lacked_space = True
            log.debug("%d chunks cannot be stored: %s", len(ids), error, extra=fields(count=len(ids)))
            return {}

        async def fetch_singly() -> None:
            async with self._singles:
                while singles and not is_obsolete():
                    chunk_id = singles.pop()
                    try:
                        places[chunk_id] = await self._fetcher.fetch(chunk_id)
                    except (RaftmftError, OSError) as error:
                        if isinstance(error, StoreFull):
                            self.lacked_space = True
                        log.debug("chunk %s is missing: %s", chunk_id.hex()[:16], error, extra=fields(chunk=chunk_id))

        async with trio.open_nursery() as nursery:
            for _ in range(min(len(singles), MAX_BATCHES)):
                nursery.start_soon(fetch_singly)
        return places

    def _note_unsynced(self, places: list[ChunkLocation]) -> None:
        for place in places:
            last = self._unsynced.get(place.segment)
            if last is None or last.offset < place.offset:
                self._unsynced[place.segment] = place


def _batches(sizes: Mapping[bytes, int]) -> Iterator[list[bytes]]:
    """Splits the chunks into batches that each fit into one response."""
    batch: list[bytes] = []
    total = 0
    overhead = ENCRYPTION_BYTES + peer.CHUNK_LENGTH.size
    for chunk_id, size in sizes.items():
        sent = size + overhead
        if batch and (total + sent > CHUNK_SIZE or len(batch) == peer.MAX_GET_MANY):
            yield batch
            batch = []
            total = 0
        batch.append(chunk_id)
        total += sent
    if batch:
        yield batch
