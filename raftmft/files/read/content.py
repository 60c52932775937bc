"""Reads the content of a manifest in whole, verified chunks, with a small cache and read-ahead.

`ChunkReader` reads one chunk from its known location, or fetches it from an owner (remote.py). Otherwise, it asks the
node for the location, or has the node fetch the chunk. A chunk with a wrong hash is never returned: it is reported, and
another copy is tried. A chunk in the page cache is read on the event loop, which costs less than waking a thread.
`Content` reads one manifest. The shared `ChunkCache` limits the chunks that all of a worker's `Content` objects keep.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from raftmft.core.manifest import CHUNK_SIZE, ID_SIZE, IDS_PER_INDEX, Manifest, chunk_count, index_count
from raftmft.errors import RaftmftError
from raftmft.files.node_link import NodeLink
from raftmft.files.read.remote import RemoteChunks
from raftmft.store.chunk_memory import CHUNK_MEMORY
from raftmft.store.contentkeys import Bytes, ContentKeys, KeyUnknown
from raftmft.store.errors import ChunkCorrupt
from raftmft.store.format import Location, make_location
from raftmft.store.reader import MAX_ONE_READ
from raftmft.store.segments import SegmentReader
from raftmft.wire.worker.chunks import BadChunk, FetchChunk, LocateChunks, Place
from raftmft.wire.worker.control import AwaitSettings

CACHE_BYTES = 192 << 20
"""Limits the verified chunks, including index chunks, that all open files of a worker keep."""
KEPT_CHUNKS = 3
"""An open file keeps the current chunk, the previous one and the one that was read ahead."""
MAX_AHEAD = 8
"""How far a file is read ahead from other members. The distance doubles whenever its reader has to wait for them."""
AHEAD_BELOW_BYTES = 48 << 20
"""More than the next chunk is fetched only while all kept and arriving chunks of the worker take less than this."""
LOCATE_AHEAD = 64
MAX_PLACES = 64
_INDEX = -1
"""The slot number under which the cache tracks a content's index chunk."""
READ_THREADS = 4
ATTEMPTS = 3


class ChunkCache:
    """Limits the verified chunks of all contents together, evicting the oldest first."""

    def __init__(self, most_bytes: int = CACHE_BYTES) -> None:
        self._most_bytes = most_bytes
        self._entries: OrderedDict[tuple[int, int], tuple[Content, int]] = OrderedDict()
        self.used_bytes = 0
        self.arriving_bytes = 0
        """The size of the chunks that are being read or fetched."""

    def add(self, content: Content, slot: int, size: int) -> None:
        """Records that a content keeps a chunk, and evicts older chunks if the limit is exceeded."""
        self._entries[id(content), slot] = (content, size)
        self.used_bytes += size
        while self.used_bytes > self._most_bytes and len(self._entries) > 1:
            (_, old), (owner, old_size) = self._entries.popitem(last=False)
            self.used_bytes -= old_size
            owner.forget(old)

    def drop(self, content: Content, slot: int) -> None:
        """Records that a content has discarded a chunk."""
        entry = self._entries.pop((id(content), slot), None)
        if entry is not None:
            self.used_bytes -= entry[1]


class ChunkReader:
    """Reads verified chunks for all sessions of one worker."""

    def __init__(
        self, link: NodeLink, directory: str, keys: ContentKeys | None = None, remote: RemoteChunks | None = None
    ) -> None:
        self._link = link
        self._keys = keys or ContentKeys()
        self._remote = remote
        self.segments = SegmentReader(directory)
        self.threads = ThreadPoolExecutor(READ_THREADS, "read")
        self.cache = ChunkCache()

    def may_fetch_early(self) -> bool:
        """Returns whether some chunks come from other members, and there is memory for fetching one in advance."""
        return (
            self._remote is not None
            and self._remote.is_needed
            and self.cache.used_bytes + self.cache.arriving_bytes < AHEAD_BELOW_BYTES
        )

    async def load(self, chunk_id: bytes, place: Location | None = None) -> bytes:
        """Returns a verified chunk in its stored form, trying `place` first.

        Raises RaftmftError if no copy is intact.
        """
        return bytes(await self._load(chunk_id, place, None))

    async def content(self, chunk_id: bytes, length: int, place: Location | None = None) -> Bytes:
        """Like `load`, but returns the `length` bytes of file content in the chunk, decrypted."""
        try:
            return await self._load(chunk_id, place, length)
        except KeyUnknown:
            # Another member may have used a new key before this worker received it. The key was committed before
            # anything that refers to the chunk, so it is in the node's next settings.
            await self._link.request(AwaitSettings())
            return await self._load(chunk_id, None, length)

    async def decrypt(self, stored: bytes, length: int) -> Bytes:
        """Like `content`, for a chunk that `load` has returned."""
        try:
            return self._keys.decrypt(stored, length)
        except KeyUnknown:
            await self._link.request(AwaitSettings())
            return self._keys.decrypt(stored, length)

    def try_content(self, chunk_id: bytes, length: int, place: Location) -> Bytes | None:
        """Like `content` for a chunk in the page cache. Returns None if that would need waiting, or fails."""
        stored = self.segments.read_cached(place, chunk_id)
        try:
            return None if stored is None else self._decrypt(stored, length)
        except RaftmftError:
            return None  # `content` waits for a missing key, and reports other errors

    async def _load(self, chunk_id: bytes, place: Location | None, length: int | None) -> Bytes:
        loop = asyncio.get_running_loop()
        for _ in range(ATTEMPTS):
            if (
                place is None
                and length is not None
                and self._remote is not None
                and (stored := await self._remote.fetch(chunk_id, length))
            ):
                return self._decrypt(stored, length)
            if place is None:
                place = (await self.locate([chunk_id]))[0]
            if place is None:
                found = await self._fetch(chunk_id)
                if isinstance(found, bytes):
                    return found if length is None else self._keys.decrypt(found, length)
                place = found
            if length is not None and (stored := self.segments.read_cached(place, chunk_id)):
                return self._decrypt(stored, length)
            try:
                return await loop.run_in_executor(self.threads, self._read, place, chunk_id, length)
            except ChunkCorrupt:
                self._link.notify(BadChunk(chunk_id, place.segment, place.offset))
                place = None
            except OSError as error:
                raise RaftmftError(f"this node cannot read its disk: {error.strerror}") from error
        raise RaftmftError("a chunk of this file is damaged on this node and no intact copy was found; try again")

    def _read(self, place: Location, chunk_id: bytes, length: int | None) -> Bytes:
        """Reads and decrypts a chunk. Runs in a thread."""
        if length is None:
            return self.segments.read(place, chunk_id)
        if length < CHUNK_SIZE:
            return self._keys.decrypt(self.segments.read(place, chunk_id), length)
        return self._decrypt(self.segments.read_into(place, chunk_id, CHUNK_MEMORY.take()), length)

    def _decrypt(self, stored: Bytes, length: int) -> Bytes:
        return self._keys.decrypt(stored, length, CHUNK_MEMORY.take() if len(stored) > length == CHUNK_SIZE else None)

    async def locate(self, ids: list[bytes]) -> list[Location | None]:
        """Returns the location of each chunk on this node, or None where the node knows of none."""
        return places_of(await self._link.request(LocateChunks(ids)))

    async def _fetch(self, chunk_id: bytes) -> Location | bytes:
        """Has the node fetch a chunk. Returns its new location, or its verified content if the local disk is full."""
        found = await self._link.request(FetchChunk(chunk_id))
        return found if isinstance(found, bytes) else make_location(found)


class Content:
    """Reads one manifest slot by slot. `places` are the known locations of the ids in the manifest itself."""

    def __init__(self, reader: ChunkReader, manifest: Manifest, places: list[Location | None] | None = None) -> None:
        self.manifest = manifest
        self._reader = reader
        self._ids = manifest.id_list()
        known = places or []
        self._indexed = manifest.indexed
        self._index_ids = index_count(self._indexed)
        self._places: dict[int, Location | None] = dict(enumerate(known[self._index_ids :], self._indexed))
        self._index_places = known[: self._index_ids]
        self._index: tuple[int, bytes] = (-1, b"")  # up to 1 MiB; one is enough for sequential reading
        self._chunks: OrderedDict[int, Bytes] = OrderedDict()
        self._coming: dict[int, asyncio.Task[Bytes]] = {}
        self._next = self._awaited = -1
        self._distance = 1
        self._early = range(0)
        """The slots after the next one that may be fetched already. They do not count toward KEPT_CHUNKS."""
        self._is_closed = self._has_read_ahead = False

    def length_of(self, slot: int) -> int:
        """Returns the number of content bytes in the slot's chunk."""
        return min(CHUNK_SIZE, self.manifest.size - slot * CHUNK_SIZE)

    def peek(self, slot: int) -> Bytes | None:
        """Returns the slot's chunk if it is in memory, or is small and can be read without waiting."""
        data = self._chunks.get(slot)
        return self._try_load(slot) if data is None and self.length_of(slot) <= MAX_ONE_READ else data

    async def chunk(self, slot: int) -> Bytes:
        """Returns the slot's verified chunk. Raises RaftmftError if it cannot be read.

        If the call is cancelled, the read continues and its result is cached.
        """
        data = self._chunks.get(slot)
        if data is not None:
            return data
        if slot != self._awaited and self._next - 1 <= slot <= self._next and self._is_elsewhere(slot):
            self._awaited = slot
            self._distance = min(2 * self._distance, MAX_AHEAD)
        return await asyncio.shield(self._start(slot))

    def ahead(self, slot: int) -> None:
        """Starts reading the chunk that will probably be needed next, and fetching later ones from other members.

        A chunk in the page cache is read immediately, which saves a task and usually a wait for it. That happens once
        per iteration of the event loop, so that even a reader that is never blocked has to yield.
        Errors are ignored until the chunk is requested.
        """
        if slot == self._next or self._is_closed or not 0 <= slot < chunk_count(self.manifest.size):
            return
        if abs(slot - self._next) > 2:  # the reader has jumped
            self._distance = 1
        self._next = slot
        self._early = range(slot + 1, slot + self._distance)
        for needed in (slot - 1, slot):  # chunks from different members arrive in any order
            if needed in self._chunks:
                self._chunks.move_to_end(needed)
        self._trim()
        if slot not in self._chunks and not self._has_read_ahead and self._try_load(slot) is not None:
            self._has_read_ahead = True
            asyncio.get_running_loop().call_soon(self._begin_iteration)
        elif slot not in self._chunks:
            self._start(slot)
        for later in self._early:
            self.fetch_early(later)

    def fetch_early(self, slot: int) -> None:
        """Starts fetching a chunk that is known not to be on this node, if there is memory to spare."""
        if self._is_elsewhere(slot) and slot not in self._chunks and self._reader.may_fetch_early():
            self._start(slot)

    async def id_of(self, slot: int) -> bytes:
        """Returns the id of the slot's chunk."""
        return self._id_in(await self.index(slot // IDS_PER_INDEX) if slot < self._indexed else b"", slot)

    async def ids(self, first: int, end: int) -> bytes:
        """Returns the concatenated ids of the slots `first` to `end - 1`.

        These slots must exist and share one index chunk.
        """
        group = first // IDS_PER_INDEX
        index = await self.index(group) if first < self._indexed else b""
        start = group * IDS_PER_INDEX
        own = self._ids[self._index_ids + max(0, first - self._indexed) : self._index_ids + max(0, end - self._indexed)]
        return index[(first - start) * ID_SIZE : (end - start) * ID_SIZE] + b"".join(own)

    async def index(self, group: int) -> bytes:
        """Returns the content of an index chunk: the ids of up to IDS_PER_INDEX slots."""
        if self._index[0] != group:
            place = self._index_places[group] if group < len(self._index_places) else None
            ids = await self._reader.load(self._ids[group], place)
            wanted = min(IDS_PER_INDEX, self._indexed - group * IDS_PER_INDEX)
            if len(ids) != wanted * ID_SIZE:
                raise RaftmftError("an index chunk of this file has the wrong length: its manifest is damaged")
            self._reader.cache.drop(self, _INDEX)
            if not self._is_closed:
                self._index = (group, ids)
                self._reader.cache.add(self, _INDEX, len(ids))
            return ids
        return self._index[1]

    def forget(self, slot: int) -> None:
        """Discards a chunk that the cache has evicted."""
        if slot == _INDEX:
            self._index = (-1, b"")
        else:
            self._chunks.pop(slot, None)

    def close(self) -> None:
        """Discards all chunks and cancels the reads in progress."""
        self._is_closed = True
        for slot in [*self._chunks, _INDEX] if self._indexed else self._chunks:
            self._reader.cache.drop(self, slot)
        self._chunks.clear()
        self._index = (-1, b"")
        for task in self._coming.values():
            task.cancel()

    def _start(self, slot: int) -> asyncio.Task[Bytes]:
        task = self._coming.get(slot)
        if task is None:
            task = self._coming[slot] = asyncio.get_running_loop().create_task(self._load(slot))
            self._reader.cache.arriving_bytes += self.length_of(slot)
            task.add_done_callback(partial(self._ended, slot))
        return task

    def _ended(self, slot: int, task: asyncio.Task[Bytes]) -> None:
        self._reader.cache.arriving_bytes -= self.length_of(slot)
        if not task.cancelled():
            task.exception()  # a failed read-ahead is not logged

    def _is_elsewhere(self, slot: int) -> bool:
        return slot in self._places and self._places[slot] is None

    def _begin_iteration(self) -> None:
        self._has_read_ahead = False

    def _id_in(self, index: bytes, slot: int) -> bytes:
        """Returns the id of the slot's chunk, given its index chunk if it has one."""
        if slot >= self._indexed:
            return self._ids[self._index_ids + slot - self._indexed]
        start = slot % IDS_PER_INDEX * ID_SIZE
        return index[start : start + ID_SIZE]

    def _try_load(self, slot: int) -> Bytes | None:
        """Like `_load`, but returns None unless the chunk's id and location are known and it is in the page cache."""
        place = self._places.get(slot)
        group, index = self._index
        if place is None or slot in self._coming or (slot < self._indexed and group != slot // IDS_PER_INDEX):
            return None
        data = self._reader.try_content(self._id_in(index, slot), self.length_of(slot), place)
        if data is not None and not self._is_closed:
            del self._places[slot]
            self._keep(slot, data)
        return data

    async def _load(self, slot: int) -> Bytes:
        try:
            chunk_id = await self.id_of(slot)
            if slot not in self._places and self.manifest.depth:
                await self._locate_from(slot)
            data = await self._reader.content(chunk_id, self.length_of(slot), self._places.get(slot))
            if not self._is_closed:
                self._keep(slot, data)
            return data
        finally:
            self._coming.pop(slot, None)
            self._places.pop(slot, None)  # the chunk may have moved by the time it is read again

    def _keep(self, slot: int, data: Bytes) -> None:
        self._chunks[slot] = data
        self._reader.cache.add(self, slot, len(data))
        if len(self._chunks) > KEPT_CHUNKS:
            self._trim()

    def _trim(self) -> None:
        for old in [slot for slot in self._chunks if slot not in self._early][:-KEPT_CHUNKS]:
            del self._chunks[old]
            self._reader.cache.drop(self, old)

    async def _locate_from(self, slot: int) -> None:
        last = min(slot + LOCATE_AHEAD, chunk_count(self.manifest.size), (slot // IDS_PER_INDEX + 1) * IDS_PER_INDEX)
        slots = list(range(slot, last))
        ids = [await self.id_of(number) for number in slots]
        if len(self._places) > MAX_PLACES:
            self._places.clear()
        self._places.update(zip(slots, await self._reader.locate(ids), strict=True))


def places_of(places: list[Place | None]) -> list[Location | None]:
    """Converts locations from the form in which the node sends them."""
    return [None if place is None else make_location(place) for place in places]
