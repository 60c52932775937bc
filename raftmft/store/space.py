"""Tracks the disk usage and live data of each segment, and selects the segments that are worth reclaiming.

*Live* records are those in the index. The rest of a segment is *waste*: discarded chunks, chunks that were never
reported to the index, and preallocated space. Reclaiming can leave some waste, such as partial pages. Such a segment is
considered again when its waste has grown significantly, and once after each start.

After the start, only open segments and those whose copies have changed are visited.
"""

from __future__ import annotations

import heapq
import os
import threading
from typing import NamedTuple

from raftmft.store import files, format
from raftmft.store.index import ChunkIndex
from raftmft.store.writer import MAX_CHUNKS

SLACK_BYTES = 2 * files.PAGE
"""A segment with at most this much waste is not reclaimed."""
GROWTH_RATIO = 1 / 8
"""A segment is reclaimed when its waste has grown by this fraction of its live bytes."""
MAX_WASTE_RATIO = 1 / 5
"""A segment is rewritten if punching holes would leave more waste than this fraction of its live bytes."""
SMALL_RATIO = 1 / 16
"""A finished segment is small if it has less than this fraction of a full one's bytes and of its chunks. If more than
MAX_SMALL are, they are merged.
"""
MAX_SMALL = 32
MAX_UNSEEN = 64
"""How many of a new segment's predecessors are looked for. Any others are found when their writer ends."""
MAX_GARBAGE = 1 << 19
"""While the index remembers more dropped copies than this, segments are reclaimed even if that frees little space."""


class StoreUsage(NamedTuple):
    """Disk usage in bytes. `on_disk` is the size of all segments, and `reclaimable` is the part that is not live."""

    live: int
    on_disk: int

    @property
    def reclaimable(self) -> int:
        return max(0, self.on_disk - self.live)


class _DueSegment(NamedTuple):
    """Sorts in the order of reclaiming: segments without live chunks first, and then those with the most waste."""

    has_live: bool
    negated_waste: int
    name: str


class SpaceMeter:
    """Measures the few open segments on demand. The index has the disk usage of the finished ones. Thread-safe."""

    def __init__(self, directory: str, index: ChunkIndex, segment_size: int) -> None:
        self._directory = directory
        self._index = index
        self._small_bytes = int(segment_size * SMALL_RATIO)
        self._open: set[str] = set()
        self._last_numbers: dict[str, int] = {}
        """For each writer of this run, the highest number of a segment that was seen."""
        self._due: dict[str, _DueSegment] = {}
        self._heap: list[_DueSegment] = []
        """The values of `_due`, and outdated ones."""
        self._postponed: set[str] = set()
        self._small: set[str] = set()
        self._merging: set[str] = set()
        self.kept: frozenset[str] = frozenset()
        self._on_disk = 0
        self._lock = threading.Lock()
        for segment in index.segments.names:  # now, while no request is waiting
            self._consider(segment, at_start=True)
        self.usage()

    def look(self, writer: str) -> None:
        """Finds the writer's newest segments, even if the index has none of their chunks. Blocks briefly."""
        with self._lock:
            while self._disk_bytes(segment := format.segment_name(writer, self._last_numbers.get(writer, 0) + 1)):
                self._discover(segment)

    @property
    def last(self) -> StoreUsage:
        """The current live bytes, and the disk usage as last measured. It never waits for the disk."""
        return StoreUsage(self._index.live_bytes(), self._on_disk)

    def usage(self) -> StoreUsage:
        """Measures the current usage. It needs a few system calls for each unfinished segment."""
        with self._lock:
            self._update()
        return self.last

    def open_segments(self) -> dict[str, tuple[int, int]]:
        """Returns the bytes that were given up, and the total waste, for each unfinished segment."""
        with self._lock:
            return {
                name: (self._index.garbage_bytes(name), disk_bytes - self._index.live_bytes(name))
                for name, disk_bytes in self._update().items()
            }

    def due(self) -> str | None:
        """Returns a finished segment that is worth reclaiming: one without live chunks, or the one with most waste."""
        with self._lock:
            self._update()
            if not self._merging and len(self._small) > MAX_SMALL:
                self._merging = set(self._small)
                for segment in list(self._merging):
                    self._consider(segment)
            while self._heap and self._due.get(self._heap[0].name) != self._heap[0]:
                heapq.heappop(self._heap)
            return self._heap[0].name if self._heap else None

    def record_attempt(self, segment: str, live: int) -> None:
        """Records an attempt to reclaim the segment. It is not due again until it has fewer than `live` live bytes.

        `live` must be from before the work began. Chunks that were dropped during the work may still be on disk.
        """
        with self._lock:
            self._merging.discard(segment)
            self._set_last_attempt(segment, live + 1)  # see SegmentTable.last_attempt

    def postpone(self, segment: str) -> None:
        """Makes the segment due again once another is deleted, because there was no space to rewrite it."""
        with self._lock:
            self._postponed.add(segment)

    def reconsider(self, segment: str) -> None:
        """Makes the segment a candidate for reclaiming again."""
        with self._lock:
            self._set_last_attempt(segment, 0)

    def keep(self, segments: frozenset[str]) -> None:
        """Exempts exactly these segments from reclaiming, so that even their dropped chunks stay on the disk."""
        with self._lock:
            changed = self.kept ^ segments
            self.kept = segments
            self._small -= segments
            for segment in changed:
                self._consider(segment)

    def is_merging(self, segment: str) -> bool:
        """Whether the finished segment is one of the small ones that are being merged."""
        with self._lock:
            return segment in self._merging

    def gone(self, segment: str) -> None:
        """Records that the segment was deleted, here and in the index."""
        with self._lock:
            self._index.gone(segment)
            while self._postponed:
                self._set_last_attempt(self._postponed.pop(), 0)

    def _set_last_attempt(self, segment: str, value: int) -> None:
        disk_bytes = self._disk_bytes(segment)
        segments = self._index.segments
        with self._index.lock:
            if (row := segments.row(segment)) >= 0 and segments.disk_bytes[row]:
                segments.last_attempt[row] = value
                segments.set_disk_bytes(row, disk_bytes)
        self._consider(segment)

    def _update(self) -> dict[str, int]:
        """Considers the changed segments, seals the newly finished ones, and returns the usage of the open ones."""
        with self._index.lock:
            changed = self._index.changed
            self._index.changed = set()
        for segment in changed:
            is_finished = self._consider(segment)
            if not is_finished and segment not in self._open and self._disk_bytes(segment):
                self._discover(segment)
        usage = {}
        for segment in list(self._open):
            is_finished = self._consider(segment) or self._seal(segment)
            if not is_finished and (disk_bytes := self._disk_bytes(segment)):
                usage[segment] = disk_bytes
            else:
                self._open.discard(segment)
        self._on_disk = self._index.segments.total_disk_bytes + sum(usage.values())
        return usage

    def _seal(self, segment: str) -> bool:
        try:
            return self._index.seal(segment) and self._consider(segment)
        except OSError:
            return False  # for example, no descriptor is free; the segment counts as open until the next attempt

    def _discover(self, segment: str) -> None:
        """Treats the segment as open, and also its writer's earlier ones that have not been seen."""
        self._open.add(segment)
        writer, number = format.parse_segment_name(segment) or ("", 0)
        last = self._last_numbers.get(writer, 0)
        self._open.update(format.segment_name(writer, one) for one in range(max(last + 1, number - MAX_UNSEEN), number))
        self._last_numbers[writer] = max(last, number)

    def _consider(self, segment: str, *, at_start: bool = False) -> bool:
        """Decides whether the segment is due. Returns False if it is not known to be finished."""
        index = self._index
        segments = index.segments
        self._due.pop(segment, None)
        with index.lock:
            row = segments.row(segment)
            if row < 0 or not segments.disk_bytes[row]:
                self._small.discard(segment)
                self._merging.discard(segment)
                return False
            disk_bytes = segments.disk_bytes[row]
            live = segments.live_bytes[row]
            live_at_attempt = segments.last_attempt[row] - 1  # negative if there was no attempt
            copies = segments.copies[row]
            garbage = segments.garbage_bytes[row]
        if segment in self.kept:
            return True
        if disk_bytes < self._small_bytes and copies < MAX_CHUNKS * SMALL_RATIO:
            self._small.add(segment)
        waste = disk_bytes - live
        if at_start:  # Otherwise, each start would revisit all segments for the waste around their holes.
            growth = garbage
        elif live_at_attempt < 0:
            growth = waste
        else:
            growth = live_at_attempt - live
        if live != live_at_attempt and (
            not live
            or segment in self._merging
            or growth > max(SLACK_BYTES, live * GROWTH_RATIO)
            or waste > max(SLACK_BYTES, live * MAX_WASTE_RATIO)
            or (index.garbage_count > MAX_GARBAGE and index.has_much_garbage(segment))
        ):
            self._due[segment] = _DueSegment(has_live=live > 0, negated_waste=-waste, name=segment)
            heapq.heappush(self._heap, self._due[segment])
            if len(self._heap) > 2 * len(self._due):  # most of the heap is outdated
                self._heap = list(self._due.values())
                heapq.heapify(self._heap)
        return True

    def _disk_bytes(self, segment: str) -> int:
        try:
            return self._index.disk_bytes(os.stat(os.path.join(self._directory, segment)))
        except FileNotFoundError:
            return 0
