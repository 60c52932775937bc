"""The chunks stored on this node. All of the node process's chunk writes, syncs and reads go through this module.

A chunk is in a segment of either the node's own writer or a worker. A worker reports an append before it has synced it,
so a known chunk is not necessarily durable. A chunk is *durable* once a sync of its segment that began after the append
has finished. `_synced` records the durable offset of each segment. One sync runs at a time, in a thread, and all
requests that arrive in the meantime share the next one (group commit).

After a failed sync, the page cache cannot be trusted, so `run` raises and the node stops.

A *condemned* chunk is about to be deleted by the sweep (node/chunks/sweep.py). It is still stored. Looking it up or
touching it cancels the deletion, because the caller may then rely on it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Protocol

import trio
from blake3 import blake3

from raftmft.errors import RaftmftError
from raftmft.store.errors import ChunkCorrupt as ChunkDamaged

INLINE_BYTES = 64 << 10
"""Chunks up to this size are hashed and appended on the event loop (tens of microseconds), larger ones in a thread."""
MAX_READS = 8
"""The number of chunks that are read and verified concurrently in threads, for peers and for repair."""
LOOKUPS_PER_STEP = 128
"""The number of index lookups between two yields to the event loop. A lookup may read the disk."""
MAX_SYNCED = 4096
"""The number of segments whose durable offset is remembered. Any other is synced again when that is requested."""

Buffer = bytes | bytearray | memoryview
WhenDurable = Callable[[str], None]
"""Called with "" once the chunk is durable, or with a one-line reason why it will not become durable."""


class ChunkLocation(Protocol):
    """The location of a chunk (store.Location)."""

    @property
    def segment(self) -> str: ...
    @property
    def offset(self) -> int: ...
    @property
    def length(self) -> int: ...


class ChunkStorage(Protocol):
    """The node's interface to the store: an adapter over SegmentWriter, SegmentReader and ChunkIndex.

    All methods except `find`, `find_many` and `forget` may block. Any thread may call them.
    """

    def find(self, chunk_id: bytes) -> ChunkLocation | None:
        """Returns the chunk's location according to the index, or None."""

    def find_many(self, ids: Sequence[bytes]) -> Sequence[ChunkLocation | None]:
        """Like `find` for each id."""

    def append(self, chunk_id: bytes, data: Buffer) -> ChunkLocation:
        """Appends to the node's own segments and updates the index. Raises OSError or RaftmftError if out of space."""

    def append_many(self, chunks: Sequence[tuple[bytes, Buffer]]) -> Sequence[ChunkLocation]:
        """Like `append` for each (id, data)."""

    def read_many(self, places: Sequence[ChunkLocation], /) -> Sequence[Buffer | None]:
        """Returns the unverified data at each place, or None where it cannot be read."""

    def sync(self, segments: Iterable[str]) -> None:
        """Syncs everything that any process appended to these segments before the call."""

    def read(self, place: ChunkLocation, chunk_id: bytes) -> bytes:
        """Returns the chunk after verifying its hash. Raises ChunkDamaged (the store's ChunkCorrupt) on a mismatch."""

    def forget(self, chunk_id: bytes, place: ChunkLocation) -> None:
        """Removes the damaged copy at `place` from the index, if the index still points to it."""


class LocalChunks:
    """Stores and reads chunks, and reports when they are durable. Nothing becomes durable unless `run` is running."""

    def __init__(self, storage: ChunkStorage) -> None:
        self._storage = storage
        self._appending = trio.Lock()
        self._reading = trio.CapacityLimiter(MAX_READS)
        self._synced: dict[str, int] = {}
        self._waiting: list[tuple[ChunkLocation, WhenDurable]] = []
        self._wake = trio.Event()
        self._broken = ""
        self.condemned: set[bytes] = set()
        self.from_log: Callable[[bytes], bytes | None] = lambda chunk_id: None
        """Returns a chunk that is in this member's Raft log but not in its store (node/chunks/logged.py)."""
        self._sync_began = float("inf")
        self._delays: dict[str, tuple[float, int]] = {}
        self.syncs = 0
        self.damaged = 0
        self.dropped = 0
        """The number of copies dropped for any reason. When it changes, the results of earlier lookups may be stale."""

    @property
    def syncing_s(self) -> float:
        """The duration of the longest sync in progress, including workers' syncs of copies, or 0.0 if there is none."""
        return max(0.0, trio.current_time() - self._sync_began, *(waited_s for waited_s, _ in self._delays.values()))

    @property
    def delayed_bytes(self) -> int:
        """The size of the received copies for which workers have reported a delay."""
        return sum(size for _, size in self._delays.values())

    def note_delay(self, writer: str, waited_s: float, unsynced_bytes: int) -> None:
        """Records how long a worker has been waiting for the disk to store copies. 0 means that it is not waiting."""
        if waited_s > 0:
            self._delays[writer] = waited_s, unsynced_bytes
        else:
            self._delays.pop(writer, None)

    def note_sync(self, places: Iterable[ChunkLocation]) -> None:
        """Records that a sync by any process has made these places durable."""
        self.syncs += 1
        if len(self._synced) > MAX_SYNCED:
            self._synced.clear()
        for place in places:
            self._synced[place.segment] = max(self._synced.get(place.segment, 0), place.offset + place.length)

    def find(self, chunk_id: bytes) -> ChunkLocation | None:
        """Returns the location of the local copy, which may not be durable yet, or None if there is none."""
        if self.condemned:
            self.condemned.discard(chunk_id)
        return self._storage.find(chunk_id)

    async def find_many(self, ids: Sequence[bytes]) -> list[ChunkLocation | None]:
        """Like `find` for each id. Yields to the event loop if there are many."""
        return await look_up(self._find_some, ids)

    def _find_some(self, ids: Sequence[bytes]) -> Sequence[ChunkLocation | None]:
        if self.condemned:
            self.condemned.difference_update(ids)
        return self._storage.find_many(ids)

    def touch(self, chunk_id: bytes, callback: WhenDurable) -> bool:
        """Records a deduplication hit: a caller relies on the local copy instead of sending the data again.

        Returns False if there is no copy. Otherwise, `callback` is called as in `when_durable`, after a sync that
        begins later, as if the chunk had just been appended. The sweep depends on every hit going through this method.
        """
        place = self.find(chunk_id)
        if place is None:
            return False
        if self._broken:
            callback(self._broken)
        else:
            self._waiting.append((place, callback))
            self._wake.set()
        return True

    async def add(
        self, chunk_id: bytes, data: Buffer, *, again: bool = False, is_verified: bool = False
    ) -> ChunkLocation:
        """Verifies and appends the chunk unless it is already stored, and returns its location. It may not be durable
        yet. With `again`, the chunk is appended even if it is already stored. With `is_verified`, the caller has
        checked its hash.

        Raises ChunkDamaged if `data` does not match the id, and OSError or RaftmftError if the write fails. `data` must
        not change until this returns. On cancellation, a running thread is awaited, and the chunk may or may not be
        stored.
        """
        append = self._storage.append if is_verified else self._verify_and_append
        if again:
            return await _run_by_size(append, chunk_id, data)
        if (place := self.find(chunk_id)) is not None:
            return place
        async with self._appending:  # concurrent adds of the same chunk append it once
            return self.find(chunk_id) or await _run_by_size(append, chunk_id, data)

    async def add_many(self, chunks: Sequence[tuple[bytes, Buffer]]) -> Sequence[ChunkLocation]:
        """Like `add` with `again` and `is_verified` for each (id, data), with one thread call.

        After an error or a cancellation, some of the chunks may be stored.
        """
        async with self._appending:
            return await trio.to_thread.run_sync(self._storage.append_many, chunks)

    def when_durable(self, place: ChunkLocation, callback: WhenDurable) -> None:
        """Calls `callback` on the event loop once the data at `place` is durable, or immediately if it already is."""
        if self._broken:
            callback(self._broken)
        elif place.offset + place.length <= self._synced.get(place.segment, 0):
            callback("")
        else:
            self._waiting.append((place, callback))
            self._wake.set()

    def request_sync(self) -> None:
        """Starts a sync that nobody waits for. If an earlier write has failed, so does the sync, and the node stops."""
        self._wake.set()

    async def durable(self, *places: ChunkLocation) -> None:
        """Waits until all `places` are durable, or raises RaftmftError. Cancellation does not stop the sync."""
        pending = len(places)
        refusal = ""
        done = trio.Event()

        def on_result(reason: str) -> None:
            nonlocal pending, refusal
            pending -= 1
            refusal = refusal or reason
            if not pending:
                done.set()

        for place in places:
            self.when_durable(place, on_result)
        if places:
            await done.wait()
        if refusal:
            raise RaftmftError(refusal)

    async def put(self, chunk_id: bytes, data: Buffer) -> ChunkLocation:
        """Stores the chunk durably. Raises the errors of `add` and `durable`."""
        place = await self.add(chunk_id, data)
        await self.durable(place)
        return place

    async def read(self, chunk_id: bytes) -> bytes | None:
        """Returns the verified chunk as it is stored, or None. Drops a damaged copy and raises ChunkDamaged."""
        while (place := self._storage.find(chunk_id)) is not None:
            try:
                return await trio.to_thread.run_sync(self._storage.read, place, chunk_id, limiter=self._reading)
            except ChunkDamaged:
                if self._storage.find(chunk_id) == place:  # otherwise it was moved in the meantime
                    self.drop(chunk_id, place)
                    raise
        return self.from_log(chunk_id)

    async def read_many(self, ids: Sequence[bytes], most_bytes: int) -> list[Buffer | None]:
        """Returns as many of the first chunks as fit into `most_bytes`, unverified, with one thread call.

        A chunk that is not here is empty. One that could not be read is None, and `read` then finds the reason.
        """
        places: list[ChunkLocation] = []
        logged: list[bytes | None] = []  # None stands for the next of `places`
        for chunk_id, place in zip(ids, await look_up(self._storage.find_many, ids), strict=True):
            if place:
                data = None
                most_bytes -= place.length
            else:
                data = self.from_log(chunk_id) or b""
                most_bytes -= len(data)
            if most_bytes < 0:
                break
            logged.append(data)
            if place:
                places.append(place)
        stored = iter(await trio.to_thread.run_sync(self._storage.read_many, places, limiter=self._reading))
        return [next(stored) if data is None else data for data in logged]

    def drop(self, chunk_id: bytes, place: ChunkLocation) -> None:
        """Drops the damaged copy at `place`."""
        self.damaged += 1
        self.dropped += 1
        self._storage.forget(chunk_id, place)

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Runs the requested syncs one at a time until cancelled.

        Raises if a sync fails, and the node must then stop.
        """
        task_status.started()
        try:
            while True:
                await self._wake.wait()
                self._wake = trio.Event()
                # A chunk that is appended during this sync may not be covered by it, and waits for the next one.
                batch = self._waiting
                self._waiting = []
                segments = tuple(dict.fromkeys(place.segment for place, _ in batch))
                self._sync_began = trio.current_time()
                try:
                    await trio.to_thread.run_sync(self._storage.sync, segments)
                except BaseException:
                    self._waiting = batch + self._waiting
                    raise
                self._sync_began = float("inf")
                self.note_sync(place for place, _ in batch)
                for _, callback in batch:
                    callback("")
        finally:
            self._broken = "this member's disk failed to sync, or the member is stopping: the chunk is not durable"
            waiting = self._waiting
            self._waiting = []
            for _, callback in waiting:
                callback(self._broken)

    def _verify_and_append(self, chunk_id: bytes, data: Buffer) -> ChunkLocation:
        if not _matches(chunk_id, data):
            raise ChunkDamaged("the chunk does not match its hash: it was damaged in transit")
        return self._storage.append(chunk_id, data)


async def look_up[T](find_many: Callable[[Sequence[bytes]], Sequence[T]], ids: Sequence[bytes]) -> list[T]:
    """Returns the result of `find_many`, which it calls for slices of the ids. Yields to the event loop in between."""
    found = list(find_many(ids[:LOOKUPS_PER_STEP]))
    for start in range(LOOKUPS_PER_STEP, len(ids), LOOKUPS_PER_STEP):
        await trio.lowlevel.checkpoint()
        found += find_many(ids[start : start + LOOKUPS_PER_STEP])
    return found


async def is_intact(chunk_id: bytes, data: Buffer) -> bool:
    """Returns whether the data matches the chunk's id. A large chunk is hashed in a thread."""
    return await _run_by_size(_matches, chunk_id, data)


async def _run_by_size[T](work: Callable[[bytes, Buffer], T], chunk_id: bytes, data: Buffer) -> T:
    """Calls `work` on the event loop for a small chunk, and in a thread for a large one."""
    if len(data) <= INLINE_BYTES:
        return work(chunk_id, data)
    return await trio.to_thread.run_sync(work, chunk_id, data)


def _matches(chunk_id: bytes, data: Buffer) -> bool:
    return blake3(data).digest() == chunk_id


__all__ = ["ChunkDamaged", "ChunkLocation", "ChunkStorage", "LocalChunks", "is_intact", "look_up"]
