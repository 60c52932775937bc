"""One process's complete chunk store: its writer, a reader, the directory's index, and space reclamation (reclaim.py).
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable

from raftmft.store.format import Location, Place, parse_segment_name
from raftmft.store.index import ChunkIndex
from raftmft.store.reader import SegmentReader
from raftmft.store.reclaim import Pace, Reclaimer
from raftmft.store.space import Space, Usage
from raftmft.store.writer import SEGMENT_SIZE, Buffer, SegmentWriter

MOVED = ".moved"
"""The writer of moved chunks is named after the store's own."""


class SegmentStore:
    """Chunks on disk. All methods may be called from any thread, and block."""

    def __init__(self, directory: str | os.PathLike[str], writer: str = "node", segment_size: int = SEGMENT_SIZE,
                 *, reserve_bytes: int | None = None, on_lost: Callable[[], None] = lambda: None,
                 punches: bool = True) -> None:
        """Opens the directory; `on_lost` and errors as of ChunkIndex. `punches`: whether holes may be made in files.

        `on_waste`, which may be set later, is called whenever something was dropped, by whoever drops it.
        """
        self.directory = os.fspath(directory)
        self.index = ChunkIndex(directory, on_lost=on_lost)
        self.reader = SegmentReader(directory)
        self.writer = SegmentWriter(directory, writer, segment_size, reserve_bytes=reserve_bytes)
        self.on_waste: Callable[[], None] = lambda: None
        self._forgotten: dict[Location, bytes] = {}
        self.damaged = 0
        """How many copies were found to be bad."""
        self.space = Space(self.directory, self.index, self.writer.segment_size)
        self.reclaimer = Reclaimer(
            self.directory, self.index, self.reader, self.space, lambda: SegmentWriter(
                directory, writer + MOVED, segment_size,  # it alone may use the segment that is left free (reserve.py)
                reserve_bytes=max(0, self.writer.reserve_bytes - self.writer.segment_size)),
            self._forgotten, punches=punches)

    def __len__(self) -> int:
        """How many copies are held: a chunk that was stored twice counts twice."""
        return len(self.index)

    def find(self, chunk_id: bytes) -> Location | None:
        """Where the chunk lies, durable or not; None if it is not held."""
        return self.index.get(chunk_id)

    def append(self, chunk_id: bytes, data: Buffer) -> Location:
        """The chunk is held, not yet durable. StoreFull, StoreBroken."""
        location = self.writer.append(chunk_id, data)
        self.index.add(chunk_id, location)
        return location

    def sync(self, segments: Iterable[str] = ()) -> None:
        """Everything this store appended before the call is durable, and what others appended to `segments`.
        StoreBroken.
        """
        self.writer.sync()
        self.reader.sync(name for name in segments if (parse_segment_name(name) or ("",))[0] != self.writer.name)

    def read(self, location: Place, chunk_id: bytes | None = None) -> bytes:
        """The data at `location`; certainly the chunk's if its id is given. ChunkCorrupt: the copy is bad, or it was
        moved since the index gave that location, and the index gives another one now.
        """
        return self.reader.read(location, chunk_id)

    def check(self, location: Place, chunk_id: bytes) -> None:
        """The record at `location` names this chunk; its data are not looked at. ChunkCorrupt."""
        self.reader.check(location, chunk_id)

    def read_range(self, location: Place, start: int, length: int) -> bytes:
        """Some bytes of the chunk, unverified. ChunkCorrupt, ValueError."""
        return self.reader.read_range(location, start, length)

    def forget(self, chunk_id: bytes, location: Place) -> None:
        """The copy at `location` is bad: it is no longer named. Its bytes stay until the chunk lies elsewhere here."""
        if self.index.discard(chunk_id, location):
            self.damaged += 1
            self._forgotten[Location(location.segment, location.offset, location.length)] = chunk_id

    def forgotten(self) -> list[tuple[bytes, Location]]:
        """The bad copies since this was opened whose chunks do not lie elsewhere here yet, as far as that was noticed.
        """
        return [(chunk_id, location) for location, chunk_id in list(self._forgotten.items())]

    def drop(self, chunk_id: bytes, location: Place) -> None:
        """Nobody needs the copy at `location`: it is no longer named, and `reclaim` gives its bytes back. Takes
        microseconds.
        """
        if self.index.give_up(chunk_id, location):
            self.on_waste()

    def reclaim(self, pace: Pace = lambda size: None) -> bool:
        """Gives back what can be had from one segment, the one that gives most; False if none is worth it any more.

        Blocks, for seconds if `pace` says so; called by one thread at a time. StoreBroken, and what `pace` raises.
        """
        return self.reclaimer.step(pace)

    def tidy(self, finish: bool) -> None:
        """Gives back what the writer allocated ahead; with `finish`, its segment is finished. Blocks. StoreBroken."""
        if finish:
            self.writer.roll()
            self.writer.sync()
        else:
            self.writer.trim()

    def usage(self) -> Usage:
        """What chunks take. Blocks for a moment; `space.last` never does."""
        return self.space.usage()

    def close(self) -> None:
        """Everything is durable and finished. StoreBroken."""
        try:
            self.reclaimer.close()
            self.writer.close()
        finally:
            self.reader.close()
