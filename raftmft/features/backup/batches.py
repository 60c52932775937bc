"""Divides the chunks that a target lacks into batches, each of which one member sends as one pack.

Members take batches as fast as they can send them. A member gets chunks that it owns, and so can read from its own
disk, in the order of their files. Chunks whose owners have all dropped out go to any member, which fetches them.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from typing import NamedTuple

import trio

BATCH_BYTES = 16 << 20
MAX_BATCH_CHUNKS = 4096
PAGE_CHUNKS = 1024
MAX_WAITING_CHUNKS = 16_384
"""How far the members that are ahead may look for chunks that they own."""
SHARED_FROM_BATCHES = 3
"""For less than this, starting processes on other members would take longer than sending everything from one."""
BATCHES_AT_ONCE = 2
"""On each member, so that one pack is read and encrypted while the other is sent."""
MIN_STREAM_BYTES_S = 1 << 20
"""A bandwidth limit is not divided into slower streams, because servers drop uploads that are nearly idle."""
MIN_BATCH_BYTES = 1 << 20
BATCH_S = 10
"""Under a limit, a batch takes about this long, so that progress is visible and an interruption loses little."""


class Division(NamedTuple):
    """How a run is divided: `members` send `at_once` batches of `batch_bytes` each, at `bytes_per_s` (0: any rate)."""

    members: int
    at_once: int
    batch_bytes: int
    bytes_per_s: int


def divide(chunks: int, size: int, available: int, bandwidth: int) -> Division:
    """Divides `size` bytes among the available members, within the cluster's limit in bytes per second, or 0."""
    members = available if max(size / BATCH_BYTES, chunks / MAX_BATCH_CHUNKS) >= SHARED_FROM_BATCHES else 1
    if not bandwidth:
        return Division(members, BATCHES_AT_ONCE, BATCH_BYTES, 0)
    streams = max(1, bandwidth // MIN_STREAM_BYTES_S)
    members = min(members, streams)
    at_once = min(BATCHES_AT_ONCE, streams // members)
    bytes_per_s = bandwidth // members
    return Division(
        members, at_once, min(BATCH_BYTES, max(MIN_BATCH_BYTES, BATCH_S * bytes_per_s // at_once)), bytes_per_s
    )


class Chunk(NamedTuple):
    """A chunk that the target lacks, its approximate size, and the members that should store it."""

    id: bytes
    size: int
    owners: Collection[str]


class BatchQueue:
    """The chunks that remain to be sent by `members`.

    `read_page(after, limit)` returns the id and size of the next chunks, and `owners` returns a chunk's owners.
    """

    def __init__(
        self,
        members: Iterable[str],
        read_page: Callable[[int, int], Awaitable[Sequence[tuple[bytes, int]]]],
        owners: Callable[[bytes], Collection[str]],
        batch_bytes: int,
    ) -> None:
        self._batch_bytes = batch_bytes
        self.members = set(members)
        self._read_page = read_page
        self._owners = owners
        self._waiting: list[Chunk] = []
        self._read = 0
        self._is_exhausted = False
        self._taken = 0
        self._lock = trio.Lock()
        self._changed = trio.Event()
        self.finished = trio.Event()
        """Is set once everything has been sent."""

    async def take(self, member: str) -> list[Chunk]:
        """Waits for a batch, which must be passed to `sent` or `failed`.

        Returns an empty one once everything has been sent, or if the member has dropped out.
        """
        while member in self.members and not self.finished.is_set():
            async with self._lock:
                changed = self._changed
                batch = await self._collect(member)
                if batch:
                    self._taken += 1
                    self._notify()  # The others can look further ahead.
                    return batch
                if self._is_exhausted and not self._waiting and not self._taken:
                    self.finished.set()
                    break
            await changed.wait()
        return []

    def sent(self) -> None:
        """Records that a batch is on the target."""
        self._taken -= 1
        if self._is_exhausted and not self._waiting and not self._taken:
            self.finished.set()
        self._notify()

    def failed(self, member: str, batch: list[Chunk]) -> None:
        """Gives the member's batch to the others. The member gets no further batches."""
        self.members.discard(member)
        self._waiting += batch  # `_collect` may be waiting for a page, so the list only grows at its end
        self._taken -= 1
        self._notify()

    async def _collect(self, member: str) -> list[Chunk]:
        batch: list[Chunk] = []
        others: list[Chunk] = []
        size = at = 0
        while size < self._batch_bytes and len(batch) < MAX_BATCH_CHUNKS:
            if at == len(self._waiting) and (len(others) >= MAX_WAITING_CHUNKS or not await self._read_more()):
                break
            chunk = self._waiting[at]
            at = at + 1
            if member in chunk.owners or self.members.isdisjoint(chunk.owners):
                batch.append(chunk)
                size += chunk.size
            else:
                others.append(chunk)
        self._waiting[:at] = others
        return batch

    async def _read_more(self) -> bool:
        if not self._is_exhausted:
            page = await self._read_page(self._read, PAGE_CHUNKS)
            self._waiting += [Chunk(chunk_id, size, self._owners(chunk_id)) for chunk_id, size in page]
            self._read += len(page)
            self._is_exhausted = len(page) < PAGE_CHUNKS
            return bool(page)
        return False

    def _notify(self) -> None:
        self._changed.set()
        self._changed = trio.Event()
