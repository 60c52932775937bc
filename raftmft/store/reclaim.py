"""Frees the disk space of discarded chunks. Only finished segments are modified.

A segment without live chunks is deleted. In other segments, holes are punched. Where that would leave too much waste
(many small chunks, or a file system without holes), the live chunks are moved out and the segment is deleted.

**Punching holes.** Each step is durable before the next begins:

1. The hint file is rewritten without the discarded chunks, and the segment is truncated after the last live chunk.
2. Adjacent discarded chunks become *gaps* (format.py), with one valid header for up to 1 MiB of them.
3. The data of the gaps is punched out.

After a crash at any step, opening the segment with its hint file finds all live chunks. If the hint file is damaged, a
scan finds a discarded chunk only while its data is intact. This matters because a chunk that appeared to be stored
without its data would be relied on by the next upload of the same content, which would then be lost. Unfinished work is
completed after the next start: Space notices that the segment is larger than its live data, and every step can be
repeated.

**Moving chunks.** Live chunks are read, verified and appended by a dedicated writer, the only one that may use the disk
reserve. They are synced before the index points to their new locations, and the index is updated before the old segment
is deleted. A crash in between leaves two copies, and the sweep drops one. A concurrent reader of the old location gets
an error, never wrong data, and looks the chunk up again.

**A chunk that is not in the index is not necessarily garbage.** A worker's chunk is on disk before the node learns of
it. A chunk is therefore freed only if it was explicitly discarded (ChunkTable.give_up), and a segment with other
unindexed chunks is not moved. Chunks that an interrupted upload appended but never reported are freed once no report
can arrive any more (`is_settled`).
"""

from __future__ import annotations

import errno
import logging
import os
from collections.abc import Callable, Iterable, Iterator
from operator import itemgetter
from typing import NamedTuple, TypeVar

from raftmft.core.manifest import CHUNK_SIZE
from raftmft.store import files, format, holes
from raftmft.store.errors import ChunkCorrupt, SegmentBusy, StoreFull
from raftmft.store.format import Hint, Location, RecordCodec
from raftmft.store.index import ChunkIndex
from raftmft.store.reader import SegmentReader
from raftmft.store.space import MOST, SLACK, Space
from raftmft.store.writer import NO_ROOM, SegmentWriter

log = logging.getLogger(__name__)

MOVED_AT_ONCE = 8 << 20
"""Bytes that are appended before they are synced and the index names their new places."""
LOOKED_AT_ONCE = 256
"""Entries of a hint file that are looked at before other threads get their turn."""
LEAST_GAP, MOST_GAP = format.record_size(1), format.record_size(CHUNK_SIZE)
"""Version 0.1.0 follows no longer one, and a host may go back to it until all run this version."""
_NO_HOLES = {errno.EOPNOTSUPP, errno.ENOSYS, errno.EINVAL}

T = TypeVar("T")
Pace = Callable[[int], None]
"""Called before so many bytes are copied or punched: it may wait, or raise to end the work between two steps."""


class Layout(NamedTuple):
    """What is in a finished segment now. `live`: (chunk id, offset, length) in order; `unnamed`: how many of them the
    index does not name; `garbage`: how many given-up places were considered.
    """

    live: list[tuple[bytes, int, int]]
    unnamed: int
    garbage: int

    @property
    def end(self) -> int:
        """Where the last live record ends."""
        return format.aligned(sum(self.live[-1][1:])) if self.live else format.SEGMENT_HEADER

    def gaps(self, pace: Pace) -> Iterator[tuple[int, int]]:
        """(start, end) of what lies between the live records, in pieces that one header can stand for."""
        position = format.SEGMENT_HEADER
        for _, offset, length in _in_turns(self.live, pace):
            start = offset - format.RECORD_HEADER
            while start - position >= LEAST_GAP:
                rest = start - position
                size = rest if rest <= MOST_GAP else min(MOST_GAP, rest - LEAST_GAP)
                yield position, position + size
                position += size
            position = format.aligned(offset + length)

    def after_punching(self, pace: Pace) -> tuple[int, int]:
        """Bytes that live, and those that the segment takes once the gaps are holes."""
        live = sum(format.record_size(length) for _, _, length in _in_turns(self.live, pace))
        return live, self.end - sum(map(_whole_pages, self.gaps(pace)))


class Reclaimer:
    """Reclaims one segment at a time. `step` and `close` block, and only one thread at a time may call them.

    `forgotten` has the copies that were found to be damaged, with their chunk ids. Each is kept until the chunk is
    stored elsewhere. `on_damaged` is called for each chunk that could not be moved because it does not match its hash.
    `is_settled` returns whether no further chunk of a finished segment can be reported to the index, so that its
    unindexed chunks are garbage. Both are called from the thread.
    """

    def __init__(self, directory: str, index: ChunkIndex, reader: SegmentReader, space: Space,
                 make_writer: Callable[[], SegmentWriter], forgotten: dict[Location, bytes], *, punches: bool,
                 on_damaged: Callable[[bytes], None] = lambda chunk_id: None,
                 is_settled: Callable[[str], bool] = lambda segment: False) -> None:
        self._directory, self._index, self._reader, self._space = directory, index, reader, space
        self._make_writer, self._forgotten, self._punches = make_writer, forgotten, punches
        self.on_damaged, self.is_settled = on_damaged, is_settled
        self._unsettled: set[str] = set()
        self._settled: set[str] = set()
        self._writer: SegmentWriter | None = None

    def step(self, pace: Pace) -> bool:
        """Reclaims the segment that frees the most space. Returns False if none is worth reclaiming.

        Raises StoreBroken, after which the node must stop, and anything that `pace` raises. An error in one segment is
        logged, and that segment is left as it is.
        """
        for location, chunk_id in list(self._forgotten.items()):
            if chunk_id in self._index:
                del self._forgotten[location]
                self._index.bury(location)
                self._space.again(location.segment)
        for segment in [segment for segment in self._unsettled if self.is_settled(segment)]:
            self._unsettled.discard(segment)
            self._settled.add(segment)
            self._space.again(segment)
        self._space.look()
        for segment, (garbage, _) in self._space.open_segments().items():
            if garbage > SLACK:
                try:
                    self._index.adopt(segment)
                except (SegmentBusy, OSError):
                    pass  # it is being written; else its writer had no room to finish it, and there is still none
        due = self._space.due()
        if not due:
            self.close()
            return False
        try:
            self._reclaim(due[0], pace)
        except (OSError, SegmentBusy) as error:
            log.error("%s: cannot reclaim its space: %s", due[0], error)
            self._space.treated(due[0], self._index.live_bytes(due[0]))
        return True

    def close(self) -> None:
        """The segment to which chunks were moved is finished. StoreBroken."""
        writer, self._writer = self._writer, None
        if writer is not None:
            writer.close()

    def _reclaim(self, segment: str, pace: Pace) -> None:
        if files.read_hint(self._directory, segment) is None:
            self._index.adopt(segment)  # damaged, or it could not be written: the segment is scanned
        if not self._settle(segment, pace, may_move=True):
            has_room = True
            try:
                self._move(segment, pace)
            except StoreFull:
                has_room = False
            self._settle(segment, pace, may_move=False)
            if not has_room:
                self._space.postpone(segment)

    def _look(self, segment: str, hint: Hint, pace: Pace) -> Layout:
        garbage = self._index.garbage(segment)
        given_up, live, unnamed, is_settled = set(garbage), [], 0, segment in self._settled
        for chunk_id, offset, length in _in_turns(format.unpack_entries(hint.entries), pace):
            if not self._index.is_named(chunk_id, Location(segment, offset, length)):
                if offset in given_up or (is_settled and Location(segment, offset, length) not in self._forgotten):
                    continue
                unnamed += 1
            live.append((chunk_id, offset, length))
        if unnamed and not is_settled:
            if self.is_settled(segment):
                self._settled.add(segment)
                return self._look(segment, hint, pace)
            self._unsettled.add(segment)
        live.sort(key=itemgetter(1))
        return Layout(live, unnamed, len(garbage))

    def _settle(self, segment: str, pace: Pace, *, may_move: bool) -> bool:
        """Removes the segment or punches holes; False if its chunks should be moved out instead."""
        with self._index.changing:
            hint = files.read_hint(self._directory, segment)
            if hint is None:
                raise OSError(errno.EIO, "its hint file cannot be read")
            live_before = self._index.live_bytes(segment)
            layout = self._look(segment, hint, pace)
            if not layout.live and not self._index.live_bytes(segment):
                self._remove(segment)
                return True
            live, taken = layout.after_punching(pace)
            will_do = self._punches and taken - live <= max(SLACK, live * MOST) and not self._space.is_small(segment)
            if may_move and not will_do and not layout.unnamed:
                return False
            if self._punches:
                self._punch(segment, hint, layout, pace)
            self._space.treated(segment, live_before)
            return self._punches or not may_move

    def _remove(self, segment: str) -> None:
        """Others may have it open, so it is cut to nothing; but only once its name is gone for good, since an empty
        segment beside its hint file would look like a loss.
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
        self._index.reclaimed(segment, len(self._index.garbage(segment)))
        self._settled.discard(segment)
        self._space.gone(segment)

    def _punch(self, segment: str, hint: Hint, layout: Layout, pace: Pace) -> None:
        """The three steps of the module's docstring."""
        left = Hint(b"".join(format.pack_entry(*one) for one in _in_turns(layout.live, pace)), layout.end, hint.salt)
        codec, gaps = RecordCodec(hint.salt), list(layout.gaps(pace))
        fd = os.open(os.path.join(self._directory, segment), os.O_RDWR)
        try:
            has_hint = self._replace_hint(segment, left)
            os.ftruncate(fd, layout.end)
            for start, end in gaps:
                pace(files.PAGE)
                os.pwrite(fd, codec.pack(format.GAP, end - start - format.RECORD_HEADER, start, start), start)
            os.fdatasync(fd)
            for gap in gaps:
                if _whole_pages(gap):
                    pace(files.PAGE)
                    holes.punch(fd, gap[0] + format.RECORD_HEADER, gap[1])
            if not has_hint:
                files.write_hint(self._directory, segment, left)
            self._index.reclaimed(segment, layout.garbage)
        except OSError as error:
            if error.errno not in _NO_HOLES:
                raise
            self._punches = False
        finally:
            os.close(fd)

    def _replace_hint(self, segment: str, hint: Hint) -> bool:
        """False if there is no room for the new one: then there is none, and whoever opens the segment scans it."""
        try:
            files.write_hint(self._directory, segment, hint)
        except OSError as error:
            if error.errno not in NO_ROOM:
                raise
            os.unlink(os.path.join(self._directory, format.hint_name(segment)))
            files.fsync_directory(self._directory)
            return False
        return True

    def _move(self, segment: str, pace: Pace) -> None:
        """All that lives here lies elsewhere, too, and is garbage here; or a part of it, and an error is raised."""
        hint = files.read_hint(self._directory, segment)
        if self._writer is None:
            self._writer = self._make_writer()
        moved: list[tuple[bytes, Location, Location]] = []
        size = 0
        try:
            for chunk_id, offset, length in format.unpack_entries(hint.entries if hint else b""):
                old = Location(segment, offset, length)
                if not self._index.is_named(chunk_id, old):
                    continue
                pace(length)
                try:
                    data = self._reader.read(old, chunk_id)
                except ChunkCorrupt:
                    if self._index.give_up(chunk_id, old):
                        self.on_damaged(chunk_id)
                    continue
                moved.append((chunk_id, old, self._writer.append(chunk_id, data)))
                size += length
                if size >= MOVED_AT_ONCE:
                    self._commit(moved)
                    moved, size = [], 0
        finally:
            self._commit(moved)

    def _commit(self, moved: list[tuple[bytes, Location, Location]]) -> None:
        """What was appended is durable, and then the index names it. StoreBroken: it names the old places."""
        if moved:
            assert self._writer is not None
            self._writer.sync()
            for chunk_id, old, new in moved:
                self._index.move(chunk_id, old, new)


def _in_turns(items: Iterable[T], pace: Pace) -> Iterator[T]:
    """The items; other threads get their turn between some of them."""
    for number, item in enumerate(items):
        if not number % LOOKED_AT_ONCE:
            pace(0)
        yield item


def _whole_pages(gap: tuple[int, int]) -> int:
    """How many bytes a hole in the gap gives back."""
    first = -(-(gap[0] + format.RECORD_HEADER) // files.PAGE) * files.PAGE
    return max(0, gap[1] // files.PAGE * files.PAGE - first)
