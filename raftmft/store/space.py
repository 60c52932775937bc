"""Tracks the disk usage and live data of each segment, and selects the segments that are worth reclaiming.

*Live* records are those in the index. The rest of a segment is *waste*: discarded chunks, chunks that were never
reported to the index, and preallocated space. Reclaiming can leave some waste, such as partial pages. Such a segment is
considered again when its waste has grown significantly, and once after each start.
"""

from __future__ import annotations

import os
import threading
from typing import NamedTuple

from raftmft.store import files, format
from raftmft.store.table import ChunkTable

SLACK = 2 * files.PAGE
"""A segment with at most this much waste is not reclaimed."""
WORTH, MOST = 1 / 8, 1 / 5
"""Fractions of a segment's live bytes. A segment is reclaimed when its waste has grown by WORTH. It is rewritten if
punching holes would leave more waste than MOST.
"""
SMALL = 1 / 16
"""A finished segment below this fraction of the full size is small. If more than MAX_SMALL are, they are merged."""
MAX_SMALL = 32


class Usage(NamedTuple):
    """Disk usage in bytes. `on_disk` is the size of all segments, and `reclaimable` is the part that is not live."""

    live: int
    on_disk: int

    @property
    def reclaimable(self) -> int:
        return max(0, self.on_disk - self.live)


class Space:
    """Caches the disk usage of finished segments, and measures the few open ones on demand. Thread-safe."""

    def __init__(self, directory: str, index: ChunkTable, segment_size: int) -> None:
        self._directory, self._index = directory, index
        self._small = int(segment_size * SMALL)
        self._finished: dict[str, int] = {}
        self._open: set[str] = set()
        self._left: dict[str, tuple[int, int]] = {}
        """The waste and the live bytes of each segment after the last attempt to reclaim it."""
        self._postponed: set[str] = set()
        self._joined: set[str] = set()
        self._seen = self._on_disk = 0
        self._lock = threading.Lock()
        self.look()
        self.usage()  # measure all segments now, while no request is waiting

    def look(self) -> None:
        """Finds all segments, including those that the index does not know. Blocks briefly."""
        names = files.list_segments(self._directory)
        with self._lock:
            self._open.update(name for name in names if name not in self._finished)

    @property
    def last(self) -> Usage:
        """The current live bytes, and the disk usage as last measured. It never waits for the disk."""
        return Usage(self._index.live_bytes(), self._on_disk)

    def usage(self) -> Usage:
        """Measures the current usage. It needs a few system calls for each unfinished segment."""
        with self._lock:
            self._on_disk = self._measure_open() + sum(self._finished.values())
        return self.last

    def open_segments(self) -> dict[str, tuple[int, int]]:
        """Returns the bytes that were given up, and the total waste, for each unfinished segment."""
        with self._lock:
            self._measure_open()
            return {name: (self._index.garbage_bytes(name), self._taken(name) - self._index.live_bytes(name))
                    for name in self._open}

    def due(self) -> list[str]:
        """Returns the finished segments worth reclaiming: those without live chunks, then the rest, most waste first.
        """
        with self._lock:
            self._on_disk = self._measure_open() + sum(self._finished.values())
            finished, left = dict(self._finished), dict(self._left)
            if not self._joined:
                small = {name for name, taken in finished.items() if taken < self._small}
                self._joined = small if len(small) > MAX_SMALL else set()
            joined = set(self._joined)
        found = []
        for name, taken in finished.items():
            live = self._index.live_bytes(name)
            waste = taken - live
            known, live_then = left.get(name, (0, -1))
            if live != live_then and (
                    not live or name in joined or waste - known > max(SLACK, live * WORTH)
                    or waste > max(SLACK, live * MOST)):
                found.append((live > 0, -waste, name))
        return [name for _, _, name in sorted(found)]

    def treated(self, segment: str, live: int) -> None:
        """Records an attempt to reclaim the segment. It is not due again until it has fewer than `live` live bytes.

        `live` must be from before the work began. Chunks that were dropped during the work may still be on disk.
        """
        with self._lock:
            self._finished[segment] = taken = self._taken(segment)
            self._left[segment] = (taken - live, live)
            self._joined.discard(segment)

    def postpone(self, segment: str) -> None:
        """Makes the segment due again once another is deleted, because there was no space to rewrite it."""
        with self._lock:
            self._postponed.add(segment)

    def again(self, segment: str) -> None:
        """Makes the segment a candidate for reclaiming again."""
        with self._lock:
            self._left.pop(segment, None)

    def is_small(self, segment: str) -> bool:
        """Whether the finished segment should be merged with others."""
        with self._lock:
            return segment in self._joined

    def gone(self, segment: str) -> None:
        """Records that the segment was deleted."""
        with self._lock:
            self._open.discard(segment)
            self._joined.discard(segment)
            self._finished.pop(segment, None)
            for name in (segment, *self._postponed):
                self._left.pop(name, None)
            self._postponed.clear()

    def _measure_open(self) -> int:
        """Returns the disk usage of the open segments, after moving newly finished ones to `_finished`."""
        names = self._index.segments(self._seen)
        self._seen += len(names)
        self._open.update(names)
        total = 0
        for name in list(self._open):
            is_finished = os.path.exists(os.path.join(self._directory, format.hint_name(name)))
            taken = self._taken(name)
            if is_finished or not taken:
                self._open.discard(name)
            if is_finished and taken:
                self._finished[name] = taken
            else:
                total += taken
        return total

    def _taken(self, segment: str) -> int:
        try:
            return os.stat(os.path.join(self._directory, segment)).st_blocks * 512
        except FileNotFoundError:
            return 0
