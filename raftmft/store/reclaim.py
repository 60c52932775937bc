"""Frees the disk space of discarded chunks. Only finished segments are modified.

A segment without live chunks is deleted. In other segments, holes are punched. Where that would leave too much waste
(many small chunks, or a file system on which holes may free nothing), the live chunks are moved out and the segment is
deleted. If there is no space for that, holes are punched on any file system that supports them.

**Punching holes.** Each step is durable before the next begins:

1. The hint file is rewritten without the discarded chunks, and the segment is truncated after the last live chunk.
2. Adjacent discarded chunks become *gaps* (format.py), with one valid header for up to 1 MiB of them.
3. The data of the gaps is punched out, which also zeroes partial pages. Without holes, it is overwritten with zeros.

After a crash at any step, opening the segment with its hint file finds all live chunks. If the hint file is damaged, a
scan finds a discarded chunk only while its data is intact. This matters because a chunk that appeared to be stored
without its data would be relied on by the next upload of the same content, which would then be lost. Unfinished work is
completed after the next start: SpaceMeter notices that the segment is larger than its live data, and every step can be
repeated. After an erasure, `wipe` takes these steps in each segment with garbage, however little space they free.

**Moving chunks.** Live chunks are read, verified and appended by a dedicated writer, the only one that may use the disk
reserve. They are synced before the index points to their new locations, and the index is updated before the old segment
is deleted. A crash in between leaves two copies, and the sweep drops one. A concurrent reader of the old location gets
an error, never wrong data, and looks the chunk up again.

**A chunk that is not in the index is not necessarily garbage.** A worker's chunk is on disk before the node learns of
it. A chunk is therefore freed only if it was explicitly discarded (ChunkTable.give_up), and a segment with other
unindexed chunks is not moved. Chunks that an interrupted upload appended but never reported are freed once no report
can arrive any more (`is_settled`), and only if the segment's digest proves that the index has not lost them.
"""

from __future__ import annotations

import errno
import logging
import os
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from itertools import starmap
from typing import NamedTuple

from raftmft.core.manifest import CHUNK_SIZE
from raftmft.store import file_system, files, format
from raftmft.store.errors import ChunkCorrupt, SegmentBusy, StoreFull
from raftmft.store.format import DIGEST_MASK, Hint, Location, RecordCodec, SegmentEntry, fingerprint
from raftmft.store.index import ChunkIndex
from raftmft.store.reader import SegmentReader
from raftmft.store.space import MAX_WASTE_RATIO, SLACK_BYTES, SpaceMeter
from raftmft.store.writer import NO_ROOM, SegmentWriter

log = logging.getLogger(__name__)

MAX_MOVED_BYTES = 8 << 20
"""How many bytes are moved before they are synced and the index is updated."""
MAX_MOVED_CHUNKS = 2048
"""The same limit for the number of chunks."""
ENTRIES_PER_TURN = 256
"""How many entries of a hint file are processed before other threads get a chance to run."""

# The size limits of a gap, which are those of a chunk's record.
MIN_GAP_BYTES = format.record_size(1)
MAX_GAP_BYTES = format.record_size(CHUNK_SIZE)

_NO_HOLES = {errno.EOPNOTSUPP, errno.ENOSYS, errno.EINVAL}

Pace = Callable[[int], None]
"""Called with the number of bytes about to be copied or punched. It may wait, or raise to stop between two steps."""


class SegmentLayout(NamedTuple):
    """The current content of a finished segment. `live` has the copies that must be kept, sorted by offset.
    `unindexed` is how many of those are not in the index, and `garbage` has the fingerprints that were considered.
    """

    live: list[SegmentEntry]
    unindexed: int
    garbage: set[int]

    @property
    def end(self) -> int:
        """The offset at which the last live record ends."""
        if not self.live:
            return format.SEGMENT_HEADER
        _, offset, length = self.live[-1]
        return format.aligned(offset + length)

    def gaps(self, pace: Pace) -> Iterator[tuple[int, int]]:
        """Yields (start, end) for the ranges between live records, split so that one gap header covers each."""
        position = format.SEGMENT_HEADER
        for _, offset, length in _paced(self.live, pace):
            start = offset - format.RECORD_HEADER
            while start - position >= MIN_GAP_BYTES:
                rest = start - position
                # What remains after a split must be large enough for another gap.
                size = rest if rest <= MAX_GAP_BYTES else min(MAX_GAP_BYTES, rest - MIN_GAP_BYTES)
                yield position, position + size
                position += size
            position = format.aligned(offset + length)

    def after_punching(self, pace: Pace) -> tuple[int, int]:
        """Returns the size of the live records, and the segment's disk usage after its gaps are punched."""
        live = sum(format.record_size(length) for _, _, length in _paced(self.live, pace))
        return live, self.end - sum(starmap(_freed_bytes, self.gaps(pace)))


class SegmentReclaimer:
    """Reclaims one segment at a time. The methods block, and only one thread at a time may call them.

    `forgotten` has the copies that were found to be damaged, with their chunk ids. Each is kept until the chunk is
    stored elsewhere. `on_damaged` is called for each chunk that could not be moved because it does not match its hash.
    `is_settled` returns whether no further chunk of a finished segment can be reported to the index, so that its
    unindexed chunks are garbage. Both are called from the thread.
    """

    def __init__(
        self,
        directory: str,
        index: ChunkIndex,
        reader: SegmentReader,
        space: SpaceMeter,
        writer: SegmentWriter,
        forgotten: dict[Location, bytes],
        *,
        punches: bool,
        on_damaged: Callable[[bytes], None] = lambda chunk_id: None,
        is_settled: Callable[[str], bool] = lambda segment: False,
    ) -> None:
        self._directory = directory
        self._index = index
        self._reader = reader
        self._space = space
        self._writer = writer
        self._forgotten = forgotten
        self._punches = punches
        self.on_damaged = on_damaged
        self.is_settled = is_settled
        self._unsettled: set[str] = set()
        self._settled: set[str] = set()

    def step(self, pace: Pace) -> bool:
        """Reclaims the segment that frees the most space. Returns False if none is worth reclaiming.

        Raises StoreBroken, after which the node must stop, and anything that `pace` raises. An error in one segment is
        logged, and that segment is left as it is.
        """
        for location, chunk_id in list(self._forgotten.items()):
            if chunk_id in self._index:
                del self._forgotten[location]
                self._index.bury(chunk_id, location)
                self._space.reconsider(location.segment)
        for segment in [segment for segment in self._unsettled if self.is_settled(segment)]:
            self._unsettled.discard(segment)
            self._settled.add(segment)
            self._space.reconsider(segment)
        for segment, (garbage, _) in self._space.open_segments().items():
            if garbage > SLACK_BYTES:
                try:
                    self._index.adopt(segment)
                except SegmentBusy, StoreFull, OSError:
                    pass  # it is still being written, or there is still no space to finish it
        due = self._space.due()
        if due is None:
            self._writer.roll()
            self._writer.sync()
            return False
        try:
            self._reclaim(due, pace)
        except (OSError, SegmentBusy, StoreFull) as error:
            log.error("%s: cannot reclaim its space: %s", due, error)
            self._space.record_attempt(due, self._index.live_bytes(due))
        return True

    def wipe(self, segment: str, pace: Pace) -> bool:
        """Durably zeroes all garbage of a segment, and moves nothing. Returns False if the call must be repeated,
        because an upload may still report some of its chunks.

        Raises SegmentBusy if the segment is open, StoreFull, StoreBroken or OSError.
        """
        self._writer.roll()
        self._writer.sync()
        if not os.path.exists(os.path.join(self._directory, segment)):
            return True
        if files.read_hint(self._directory, segment) is None:
            self._index.adopt(segment)
        with self._index.changing:
            if files.read_hint(self._directory, segment) is None and not self._index.live_bytes(segment):
                # Nothing in it could be read, so its garbage cannot be located. It may also have been empty.
                with suppress(FileNotFoundError):
                    self._remove(segment)
                self._space.gone(segment)
                return True
            hint = self._read_hint(segment)
            layout = self._layout_of(segment, hint, pace)
            if layout.garbage or len(layout.live) * format.HINT_ENTRY < len(hint.entries):
                self._index.sync()
                self._punch(segment, hint, layout, pace)
        return layout.unindexed <= sum(location.segment == segment for location in list(self._forgotten))

    def close(self) -> None:
        """Finishes the segment to which chunks were moved. Raises StoreBroken."""
        self._writer.close()

    def _reclaim(self, segment: str, pace: Pace) -> None:
        if files.read_hint(self._directory, segment) is None:
            self._index.adopt(segment)  # the hint file is damaged or could not be written, so scan the segment
        if not self._free_in_place(segment, pace, may_move=True):
            has_space = self._try_move(segment, pace)
            if not has_space and not self._index.holes_free_space:
                file_system.update_free_space(self._directory)
                has_space = self._try_move(segment, pace)
            self._free_in_place(segment, pace, may_move=False)
            if not has_space:
                self._space.postpone(segment)

    def _read_hint(self, segment: str) -> Hint:
        if (hint := files.read_hint(self._directory, segment)) is None:
            raise OSError(errno.EIO, "its hint file cannot be read", segment)
        return hint

    def _layout_of(self, segment: str, hint: Hint, pace: Pace) -> SegmentLayout:
        garbage = self._index.garbage(segment)
        is_settled = segment in self._settled
        live = []
        unindexed = []
        digest = sum(garbage)
        # If every record is either indexed or garbage, only the garbage needs the slow lookups.
        is_accounted = format.digest_of(format.unpack_entries(hint.entries)) == self._index.digest(segment)
        for entry in _paced(format.unpack_entries(hint.entries), pace):
            chunk_id, offset, length = entry
            mark = fingerprint(*entry)
            is_live = is_accounted and mark not in garbage
            if is_live or self._index.is_named(chunk_id, Location(segment, offset, length)):
                live.append(entry)
                digest += mark
            elif mark not in garbage:
                unindexed.append(entry)
        # Equal digests prove that the index has lost no entry, so no acknowledged chunk is freed here.
        # They also differ if a copy was dropped in the meantime. The segment is then due again.
        if is_settled and digest & DIGEST_MASK == self._index.digest(segment):
            unindexed = [
                (chunk_id, offset, length)
                for chunk_id, offset, length in unindexed
                if Location(segment, offset, length) in self._forgotten
            ]
        if unindexed and not is_settled:
            if self.is_settled(segment):
                self._settled.add(segment)
                return self._layout_of(segment, hint, pace)
            self._unsettled.add(segment)
        return SegmentLayout(sorted(live + unindexed, key=format.offset_of), len(unindexed), garbage)

    def _free_in_place(self, segment: str, pace: Pace, *, may_move: bool) -> bool:
        """Deletes the segment or punches holes in it. Returns False if its chunks should be moved out instead."""
        with self._index.changing:
            hint = self._read_hint(segment)
            live_before = self._index.live_bytes(segment)
            layout = self._layout_of(segment, hint, pace)
            is_empty = not layout.live and not self._index.live_bytes(segment)
            with suppress(StoreFull):
                self._index.sync()  # otherwise, a start after a crash would take the freed copies for a loss
            if is_empty:
                self._remove(segment)
                return True
            live, disk_bytes = layout.after_punching(pace)
            holes_suffice = (
                self._punches
                and self._index.holes_free_space
                and disk_bytes - live <= max(SLACK_BYTES, live * MAX_WASTE_RATIO)
                and not self._space.is_merging(segment)
            )
            if may_move and not holes_suffice and not layout.unindexed:
                return False
            if self._punches:
                self._punch(segment, hint, layout, pace)
            self._space.record_attempt(segment, live_before)
            return self._punches or not may_move  # `_punch` may have found that holes are not supported

    def _remove(self, segment: str) -> None:
        """Deletes the segment, and truncates it because other processes may have it open. The deletion is synced first,
        because an empty segment next to its hint file would look like data loss.
        """
        path = os.path.join(self._directory, segment)
        self._reader.retire(segment)
        fd = os.open(path, os.O_RDWR)
        try:
            os.unlink(path)
            files.fsync_directory(self._directory)
            os.ftruncate(fd, 0)
        finally:
            os.close(fd)
        os.unlink(os.path.join(self._directory, format.hint_name(segment)))
        self._settled.discard(segment)
        self._space.gone(segment)

    def _punch(self, segment: str, hint: Hint, layout: SegmentLayout, pace: Pace) -> None:
        """Performs the three steps that the module's docstring describes."""
        entries = b"".join(format.pack_entry(*entry) for entry in _paced(layout.live, pace))
        new_hint = Hint(entries, layout.end, hint.salt)
        codec = RecordCodec(hint.salt)
        gaps = list(layout.gaps(pace))
        fd = os.open(os.path.join(self._directory, segment), os.O_RDWR)
        try:
            has_hint = self._replace_hint(segment, new_hint)
            os.ftruncate(fd, layout.end)
            for start, end in gaps:
                pace(files.PAGE)
                header = codec.pack(format.GAP, length=end - start - format.RECORD_HEADER, offset=start, synced=start)
                os.pwrite(fd, header, start)
            os.fdatasync(fd)  # before punching: a scan must never find a chunk's header without its data
            for start, end in gaps:
                self._zero(fd, start + format.RECORD_HEADER, end, pace)
            os.fdatasync(fd)  # before the garbage is forgotten, because no later `wipe` would return to it
            if not has_hint:
                files.write_hint(self._directory, segment, new_hint)
            self._index.reclaimed(segment, layout.garbage)
            self._index.seal(segment)
        finally:
            os.close(fd)

    def _zero(self, fd: int, start: int, end: int, pace: Pace) -> None:
        if self._punches:
            pace(files.PAGE)
            try:
                file_system.punch(fd, start, end)
            except OSError as error:
                if error.errno not in _NO_HOLES:
                    raise
                self._punches = False
        if not self._punches:
            pace(end - start)
            files.pwrite_all(fd, bytes(end - start), start)

    def _replace_hint(self, segment: str, hint: Hint) -> bool:
        """Replaces the hint file. If the disk is full, deletes it and returns False, so that opening scans instead."""
        try:
            files.write_hint(self._directory, segment, hint)
        except OSError as error:
            if error.errno not in NO_ROOM:
                raise
            os.unlink(os.path.join(self._directory, format.hint_name(segment)))
            files.fsync_directory(self._directory)
            return False
        return True

    def _try_move(self, segment: str, pace: Pace) -> bool:
        """Like `_move`, but returns False if the disk is full."""
        try:
            self._move(segment, pace)
        except StoreFull:
            return False
        return True

    def _move(self, segment: str, pace: Pace) -> None:
        """Copies the live chunks to another segment and gives up the old copies.

        After an error, only some are moved.
        """
        hint = files.read_hint(self._directory, segment)
        moved: list[tuple[bytes, Location, Location]] = []
        size = 0
        try:
            for chunk_id, offset, length in format.unpack_entries(hint.entries if hint else b""):
                old = Location(segment, offset, length)
                if not self._index.is_named(chunk_id, old):
                    continue
                pace(length)
                self._index.require_space(frees_space=True, may_write=True)
                try:
                    data = self._reader.read(old, chunk_id)
                except ChunkCorrupt:
                    if self._index.give_up(chunk_id, old):
                        self.on_damaged(chunk_id)
                    continue
                moved.append((chunk_id, old, self._writer.append(chunk_id, data)))
                size += length
                if size >= MAX_MOVED_BYTES or len(moved) >= MAX_MOVED_CHUNKS:
                    self._commit(moved)
                    moved = []
                    size = 0
        finally:
            self._commit(moved)

    def _commit(self, moved: list[tuple[bytes, Location, Location]]) -> None:
        """Syncs the new copies and then updates the index. After StoreBroken, the index keeps the old locations."""
        if moved:
            self._writer.sync()
            for chunk_id, old, new in moved:
                self._index.move(chunk_id, old, new)


def _paced[T](items: Iterable[T], pace: Pace) -> Iterator[T]:
    """Yields the items, and calls `pace` periodically so that other threads can run."""
    for number, item in enumerate(items):
        if not number % ENTRIES_PER_TURN:
            pace(0)
        yield item


def _freed_bytes(start: int, end: int) -> int:
    """Returns how many bytes are freed by punching a gap: the whole pages after its header."""
    first_page = -(-(start + format.RECORD_HEADER) // files.PAGE)
    return max(0, end // files.PAGE - first_page) * files.PAGE
