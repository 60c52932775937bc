"""The memory budgets of sessions and workers, and the tracking of an upload's contiguous prefix.

A slot (1 MiB of a file) that is being written is kept in memory as a `Slot`. MAX_SLOTS limits the slots of one session,
including those that are being stored. WORKER_SLOTS limits those of all sessions of a worker, but each session may
always have LEAST_SLOTS. At a limit, the session's oldest slot is stored and evicted.
"""

from __future__ import annotations

import asyncio
from bisect import insort
from collections import OrderedDict
from typing import Protocol
from weakref import WeakSet

from raftmft.core.manifest import CHUNK_SIZE
from raftmft.store.chunk_memory import CHUNK_MEMORY

MAX_SLOTS = 16
"""The most slots (MiB of content) that the uploads of one session keep in memory."""
WORKER_SLOTS = 16
"""The most slots that all sessions of a worker keep in memory, except that each may always have LEAST_SLOTS."""
LEAST_SLOTS = 2
"""One write touches at most this many slots, so a session never has to wait for another one."""
SMALL_SLOT_BYTES = 256 << 10
"""A slot up to this length uses only as much memory as it has bytes. A longer one uses a whole buffer of the pool."""
MAX_ISLANDS = 256
MAX_LISTINGS = 64
"""How many directory listings of a worker may keep unsent names (up to 500 names, or 270 KiB, each)."""
WORKER_HANDLES = 16_384
"""Limits the open handles of a worker. A handle uses 2 KiB, or 20 KiB for a large file."""
LEAST_HANDLES = 256
"""Each session may always have this many handles, even beyond WORKER_HANDLES."""
WINDOWS_BYTES = 256 << 20
"""Limits the sum of the windows of a worker's channels, except that each gets at least LEAST_WINDOW_BYTES."""
MAX_WINDOW_BYTES = 4 << 20
LEAST_WINDOW_BYTES = 128 << 10
_ZEROS = memoryview(bytes(CHUNK_SIZE))


class Slot:
    """The bytes of a slot in memory.

    `buffer` is exactly those bytes, and is replaced when the length changes. Only bytes that this slot has written or
    cleared are ever part of it, because the rest of a pooled buffer belongs to an earlier use.

    `is_dirty` is set while it has changes whose save has not begun. The first `stable` bytes are stored as the slot's
    current chunk and have not been overwritten since.
    """

    __slots__ = ("_pooled", "buffer", "is_dirty", "stable")

    def __init__(self, buffer: bytearray, *, is_dirty: bool, is_large: bool = False) -> None:
        """A slot that is expected to become large uses the pool from its first write, which saves a copy."""
        self.buffer: bytearray | memoryview = memoryview(buffer) if is_large else buffer
        self._pooled: memoryview | None = None
        self.is_dirty = is_dirty
        self.stable = 0 if is_dirty else len(buffer)

    def write(self, position: int, data: memoryview) -> None:
        """Writes bytes at a position, filling any gap before them with zeros."""
        have = len(self.buffer)
        end = position + len(data)
        if end > have:
            self._resize(end)
        if position > have:
            self.buffer[have:position] = _ZEROS[: position - have]
        elif position < self.stable:
            self.stable = 0
        self.buffer[position:end] = data
        self.is_dirty = True

    def fit(self, length: int) -> None:
        """Truncates the slot, or pads it with zeros, to `length` bytes."""
        have = len(self.buffer)
        if have > length:
            self._resize(length)
            self.is_dirty = True
            if self.stable > length:
                self.stable = 0
        elif have < length:
            self.write(length, memoryview(b""))

    def _resize(self, length: int) -> None:
        """Changes the length. The caller must overwrite all bytes that this adds."""
        buffer = self.buffer
        if isinstance(buffer, bytearray) and length <= max(SMALL_SLOT_BYTES, len(buffer)):
            del buffer[length:]
            buffer += bytes(length - len(buffer))
            return
        if self._pooled is None:
            self._pooled = CHUNK_MEMORY.take()
            self._pooled[: len(buffer)] = buffer
        self.buffer = self._pooled[:length]


class ChangeSignal:
    """Wakes all tasks that wait for a change. Each must then check its own condition again."""

    def __init__(self) -> None:
        self._waiting: list[asyncio.Future[None]] = []

    async def wait(self) -> None:
        """Waits for the next change."""
        waiter = asyncio.get_running_loop().create_future()
        self._waiting.append(waiter)
        await waiter

    def notify_all(self) -> None:
        """Wakes all waiting tasks."""
        waiting = self._waiting
        self._waiting = []
        for waiter in waiting:
            if not waiter.done():
                waiter.set_result(None)


class SlotOwner(Protocol):
    """What a budget needs from an upload that has slots in memory."""

    def let_go(self, number: int) -> bool:
        """Starts storing a slot to free its memory. Returns False if the caller must first await `stored_more`."""

    async def stored_more(self) -> None:
        """Waits until a save has progressed or failed."""


class WorkerBudget:
    """The memory budget of a worker. A session that has ended counts for as long as its slots are in memory."""

    def __init__(self, most_slots: int = WORKER_SLOTS) -> None:
        self._most = most_slots
        self._budgets: WeakSet[Budget] = WeakSet()
        self._listings: WeakSet[object] = WeakSet()
        self.windows_bytes = 0
        """The sum of the windows of all open channels."""

    def has_capacity(self, slots: int) -> bool:
        """Returns whether this many more slots fit into memory."""
        return sum(budget.held for budget in self._budgets) + slots <= self._most

    def has_handle(self) -> bool:
        """Returns whether another handle may be opened."""
        return sum(budget.handles for budget in self._budgets) < WORKER_HANDLES

    def budget(self) -> Budget:
        """Returns the budget for a new session."""
        made = Budget(worker=self)
        self._budgets.add(made)
        return made

    def release(self, budget: Budget) -> None:
        """Stops counting the budget of a session that has ended, unless it still has slots in memory.

        The garbage collector would do so later, but until then, thousands of short sessions would slow the sums above.
        """
        if not budget.held:
            self._budgets.discard(budget)

    def window_bytes(self) -> int:
        """Returns the window for a new channel. The first few dozen get the maximum, and later ones get less."""
        left = (WINDOWS_BYTES - self.windows_bytes) // 16
        return min(MAX_WINDOW_BYTES, max(LEAST_WINDOW_BYTES, left))

    def may_keep(self, listing: object) -> bool:
        """Returns whether a directory listing may keep its unsent names, and counts it if so."""
        if listing not in self._listings and len(self._listings) >= MAX_LISTINGS:
            return False
        self._listings.add(listing)
        return True

    def forget_listing(self, listing: object) -> None:
        """Stops counting a listing that has no unsent names."""
        self._listings.discard(listing)


class Budget:
    """The memory budget of one session, over all its uploads."""

    def __init__(self, most_slots: int = MAX_SLOTS, worker: WorkerBudget | None = None) -> None:
        self._most = most_slots
        self.worker = worker
        # Keyed by the upload object, because a rebased upload (closing.py) has the same id as the original.
        self._slots: OrderedDict[tuple[SlotOwner, int], None] = OrderedDict()
        self._leaving = 0
        self.changed = ChangeSignal()
        self.handles = 0
        """The number of handles that the session has open."""

    def has_handle(self) -> bool:
        """Returns whether the worker's limit allows this session another handle."""
        return self.handles < LEAST_HANDLES or self.worker is None or self.worker.has_handle()

    def has_capacity(self, slots: int) -> bool:
        """Returns whether this many more slots fit into memory."""
        total = self.held + slots
        return total <= self._most and (total <= LEAST_SLOTS or self.worker is None or self.worker.has_capacity(slots))

    @property
    def held(self) -> int:
        """The number of slots in memory, including those that are being stored."""
        return len(self._slots) + self._leaving

    async def evict_oldest(self) -> None:
        """Starts storing the oldest slot to free its memory, or waits for a change if that is not possible.

        It also waits if half of the slots are already being stored. The oldest slot of a sequential upload is the one
        that is being filled, which would have to be read back and stored again.
        """
        if self._leaving >= len(self._slots):
            await self.changed.wait()
            return
        upload, number = next(iter(self._slots))
        if not upload.let_go(number):
            await upload.stored_more()

    def took(self, upload: SlotOwner, number: int) -> None:
        """Records that a slot is in memory."""
        self._slots[upload, number] = None

    def gave(self, upload: SlotOwner, number: int) -> None:
        """Records that a slot was removed from memory."""
        self._slots.pop((upload, number), None)
        self.changed.notify_all()

    def leaves(self) -> None:
        """Records that a slot's bytes are being stored. They count until `left` is called."""
        self._leaving += 1

    def left(self) -> None:
        """Records that a slot's bytes were stored or discarded."""
        self._leaving -= 1
        self.changed.notify_all()


class Prefix:
    """Tracks how many contiguous bytes from the start of a file were written, in any order."""

    def __init__(self, end: int) -> None:
        self.end = end
        self._islands: list[tuple[int, int]] = []

    def add(self, start: int, end: int) -> None:
        """Records a written range.

        Ranges beyond MAX_ISLANDS gaps are forgotten, so the prefix may be too short, but never too long.
        """
        if start > self.end:
            insort(self._islands, (start, end))
            self._merge()
            return
        if end > self.end:
            self.end = end
            while self._islands and self._islands[0][0] <= self.end:
                self.end = max(self.end, self._islands.pop(0)[1])

    def cut(self, size: int) -> None:
        """Records that the file was truncated to `size` bytes."""
        self.end = min(self.end, size)
        self._islands = [(start, min(end, size)) for start, end in self._islands if start < size]

    def _merge(self) -> None:
        merged: list[tuple[int, int]] = []
        for start, end in self._islands:
            if merged and start <= merged[-1][1]:
                merged[-1] = (merged[-1][0], max(end, merged[-1][1]))
            else:
                merged.append((start, end))
        self._islands = merged[:MAX_ISLANDS]
