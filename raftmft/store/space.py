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
"""Waste that no segment is reclaimed for."""
WORTH, MOST = 1 / 8, 1 / 5
"""A segment is reclaimed once its waste has grown by the first part of what is live in it. It keeps at most the second:
it is rewritten if holes would leave more.
"""
SMALL = 1 / 16
"""A finished segment below this part of a full one is small; of more than MAX_SMALL, all are joined to larger ones."""
MAX_SMALL = 32


class Usage(NamedTuple):
    """In bytes. `on_disk`: all segments; `reclaimable`: what of it is not live."""

    live: int
    on_disk: int

    @property
    def reclaimable(self) -> int:
        return max(0, self.on_disk - self.live)


class Space:
    """Knows how large the finished segments are on disk, and looks at the few others when asked. For any thread."""

    def __init__(self, directory: str, index: ChunkTable, segment_size: int) -> None:
        self._directory, self._index = directory, index
        self._small = int(segment_size * SMALL)
        self._finished: dict[str, int] = {}
        self._open: set[str] = set()
        self._left: dict[str, tuple[int, int]] = {}
        """Of segments that were reclaimed or could not be: waste and live bytes after it."""
        self._postponed: set[str] = set()
        self._joined: set[str] = set()
        self._seen = self._on_disk = 0
        self._lock = threading.Lock()
        self.look()
        self.usage()  # measures all that are there, while nobody waits

    def look(self) -> None:
        """Finds all segments, those too that the index has never heard of. Blocks for a moment."""
        names = files.list_segments(self._directory)
        with self._lock:
            self._open.update(name for name in names if name not in self._finished)

    @property
    def last(self) -> Usage:
        """What the last look found on disk, and what lives now. Never waits for the disk."""
        return Usage(self._index.live_bytes(), self._on_disk)

    def usage(self) -> Usage:
        """What is on disk now. Some system calls for each segment that is not finished; those are few."""
        with self._lock:
            self._on_disk = self._measure_open() + sum(self._finished.values())
        return self.last

    def open_segments(self) -> dict[str, tuple[int, int]]:
        """Of each segment that is still open to be written: bytes that were given up, and all that is waste."""
        with self._lock:
            self._measure_open()
            return {name: (self._index.garbage_bytes(name), self._taken(name) - self._index.live_bytes(name))
                    for name in self._open}

    def due(self) -> list[str]:
        """The finished segments worth reclaiming: those in which nothing lives, then the one with most waste first."""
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
        """The segment was reclaimed, or cannot be: it is not due until less than `live` bytes of it live.

        `live` must be from before the work began. Chunks that were dropped during the work may still be on disk.
        """
        with self._lock:
            self._finished[segment] = taken = self._taken(segment)
            self._left[segment] = (taken - live, live)
            self._joined.discard(segment)

    def postpone(self, segment: str) -> None:
        """There was no room to rewrite the segment: it is due again once another one is gone."""
        with self._lock:
            self._postponed.add(segment)

    def again(self, segment: str) -> None:
        """Makes the segment a candidate for reclaiming again."""
        with self._lock:
            self._left.pop(segment, None)

    def is_small(self, segment: str) -> bool:
        """Whether the finished segment is to be joined with others."""
        with self._lock:
            return segment in self._joined

    def gone(self, segment: str) -> None:
        """The segment is removed."""
        with self._lock:
            self._open.discard(segment)
            self._joined.discard(segment)
            self._finished.pop(segment, None)
            for name in (segment, *self._postponed):
                self._left.pop(name, None)
            self._postponed.clear()

    def _measure_open(self) -> int:
        """What the open ones take; those that are finished by now are counted among the finished ones."""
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
