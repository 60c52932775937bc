"""One process's complete chunk store: its writer, a reader, the directory's index, and reclamation (reclaim.py)."""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Iterable, Sequence

from raftmft.store.format import Location, LocationLike, last_number, parse_segment_name
from raftmft.store.index import ChunkIndex
from raftmft.store.reader import SegmentReader
from raftmft.store.reclaim import Pace, SegmentReclaimer
from raftmft.store.space import SpaceMeter, StoreUsage
from raftmft.store.writer import SEGMENT_SIZE, Buffer, SegmentWriter

MOVED = ".moved"
"""The suffix that is added to the store's writer name for the writer of moved chunks."""


class SegmentStore:
    """Stores chunks on disk. All methods block and may be called from any thread."""

    def __init__(
        self,
        directory: str | os.PathLike[str],
        writer: str = "node",
        segment_size: int = SEGMENT_SIZE,
        *,
        reserve_bytes: int | None = None,
        on_lost: Callable[[], None] = lambda: None,
        punches: bool = True,
    ) -> None:
        """Opens the directory. See ChunkIndex for `on_lost` and for errors. `punches` allows punching holes in files.

        The attribute `on_waste` may be set to a callback, which `drop` calls in its caller's thread.
        """
        self.directory = os.fspath(directory)
        self.index = ChunkIndex(directory, on_lost=on_lost, persistent=True)
        self.reader = SegmentReader(directory)
        self.writer = SegmentWriter(
            directory,
            writer,
            segment_size,
            reserve_bytes=reserve_bytes,
            last_number=last_number(self.index.segments.names, writer),
        )
        self.on_waste: Callable[[], None] = lambda: None
        self._forgotten: dict[Location, bytes] = {}
        self._reclaiming = threading.Lock()
        self.damaged = 0
        """The number of copies that were found to be damaged."""
        self.space = SpaceMeter(self.directory, self.index, self.writer.segment_size)
        # Only this writer may use the reserved segment (reserve.py).
        mover = SegmentWriter(
            directory,
            writer + MOVED,
            segment_size,
            last_number=last_number(self.index.segments.names, writer + MOVED),
            reserve_bytes=max(0, self.writer.reserve_bytes - self.writer.segment_size),
            uses_reserve=reserve_bytes is None,
        )
        self.reclaimer = SegmentReclaimer(
            self.directory, self.index, self.reader, self.space, mover, self._forgotten, punches=punches
        )

    def __len__(self) -> int:
        """Returns the number of stored copies. A chunk that was stored twice counts twice."""
        return len(self.index)

    def find(self, chunk_id: bytes) -> Location | None:
        """Returns the chunk's location, which may not be durable yet, or None if the chunk is not stored."""
        return self.index.get(chunk_id)

    def find_many(self, ids: Sequence[bytes]) -> list[Location | None]:
        """Like `find` for each id."""
        return self.index.get_many(ids)

    def append(self, chunk_id: bytes, data: Buffer) -> Location:
        """Stores and indexes the chunk, without syncing it. Raises StoreFull or StoreBroken."""
        self.index.require_space()
        location = self.writer.append(chunk_id, data)
        self.index.add_new(location.segment, ((chunk_id, location.offset, location.length),))
        return location

    def append_in_reserve(self, chunk_id: bytes, data: Buffer) -> Location:
        """Like `append`, for a chunk that saves more space elsewhere than it takes."""
        self.index.require_space()
        location = self.writer.append(chunk_id, data, uses_reserve=True)
        self.index.add(chunk_id, location)
        return location

    def append_many(self, chunks: Sequence[tuple[bytes, Buffer]]) -> list[Location]:
        """Like `append` for each (id, data), with few writes. After an error, some of the chunks may be stored."""
        locations: list[Location] = []
        while rest := chunks[len(locations) :]:
            self.index.require_space(may_write=True)  # batches can arrive faster than the keeper writes
            some = self.writer.append_some(rest)
            self.index.add_new(
                some[0].segment,
                [(chunk_id, one.offset, one.length) for (chunk_id, _), one in zip(rest, some, strict=False)],
            )
            locations += some
        return locations

    def sync(self, segments: Iterable[str] = ()) -> None:
        """Syncs all earlier appends of this store, and those of other writers to `segments`. Raises StoreBroken."""
        self.writer.sync()
        of_other_writers = []
        for segment in segments:
            writer, _ = parse_segment_name(segment) or ("", 0)
            if writer != self.writer.name:
                of_other_writers.append(segment)
        self.reader.sync(of_other_writers)

    def read(self, location: LocationLike, chunk_id: bytes | None = None) -> bytes:
        """Returns the data at `location`, verified if `chunk_id` is given.

        Raises ChunkCorrupt if the copy is damaged, or if it has been moved and the index has a new location for it.
        """
        return self.reader.read(location, chunk_id)

    def read_unverified(self, location: LocationLike, chunk_id: bytes) -> bytes | memoryview:
        """Returns the data at `location` without hashing it. Raises ChunkCorrupt if the header does not match."""
        return self.reader.read_unverified(location, chunk_id)

    def read_many(self, locations: Sequence[LocationLike]) -> list[memoryview | None]:
        """Returns the unverified data at each location, or None where it cannot be read."""
        return self.reader.read_many(locations)

    def check(self, location: LocationLike, chunk_id: bytes) -> None:
        """Raises ChunkCorrupt unless the record header at `location` matches this chunk. The data is not read."""
        self.reader.check(location, chunk_id)

    def read_range(self, location: LocationLike, start: int, length: int) -> bytes:
        """Returns part of the chunk, unverified. Raises ChunkCorrupt or ValueError."""
        return self.reader.read_range(location, start, length)

    def forget(self, chunk_id: bytes, location: LocationLike) -> None:
        """Removes a damaged copy from the index. Its bytes are kept until this store has another copy of the chunk."""
        if self.index.discard(chunk_id, location):
            self.damaged += 1
            self._forgotten[Location(location.segment, location.offset, location.length)] = chunk_id

    def forgotten(self) -> list[tuple[bytes, Location]]:
        """Returns the damaged copies that were found since opening and are not known to have been replaced yet."""
        return [(chunk_id, location) for location, chunk_id in list(self._forgotten.items())]

    def drop_forgotten(self, chunk_id: bytes, location: Location) -> None:
        """Makes a damaged copy garbage, because its chunk is no longer needed. It waits for `reclaim`."""
        with self._reclaiming:
            if self._forgotten.pop(location, None):
                self.index.bury(chunk_id, location)

    def drop(self, chunk_id: bytes, location: LocationLike) -> None:
        """Removes an unneeded copy from the index, so that `reclaim` can free its space. Raises StoreFull."""
        if self.index.give_up(chunk_id, location):
            self.on_waste()

    def reclaim(self, pace: Pace = lambda size: None) -> bool:
        """Reclaims the segment that frees the most space. Returns False if none is worth reclaiming.

        It can block for seconds if `pace` waits. Raises StoreBroken, and any exception from `pace`.
        """
        with self._reclaiming:
            return self.reclaimer.step(pace)

    def wipe(self, segment: str, pace: Pace = lambda size: None) -> bool:
        """See SegmentReclaimer.wipe. Returns False for a segment that a former member needs."""
        with self._reclaiming:
            return segment not in self.space.kept and self.reclaimer.wipe(segment, pace)

    def tidy(self, finish: bool) -> None:
        """Frees the writer's preallocated space. With `finish`, also finishes its segment. Raises StoreBroken."""
        if finish:
            self.writer.roll()
            self.writer.sync()
        else:
            self.writer.trim()

    def usage(self) -> StoreUsage:
        """Measures the disk usage of the chunks. It blocks briefly, unlike `space.last`."""
        return self.space.usage()

    def close(self) -> None:
        """Syncs and finishes the open segments, and closes all files. Raises StoreBroken."""
        try:
            self.reclaimer.close()
            self.writer.close()
            self.space.usage()  # seals the last segments
            self.index.close()
        finally:
            self.reader.close()
