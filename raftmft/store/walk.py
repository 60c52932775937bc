"""Reads the copies in an index in their order on disk, and reports the damaged ones.

The scrub must check the disk rather than memory, so segments are read with O_DIRECT. A cached page would hide damage to
the data on disk, and reading the whole store through the page cache would evict what clients need. On a file system
without O_DIRECT, the pages are dropped after an ordinary read.

A copy is damaged if its record has another id, its data does not match its hash, it cannot be read, or its segment is
missing. The index may change concurrently, so the caller must check that a reported copy is still in the index.
"""

from __future__ import annotations

import errno
import mmap
import os
from collections.abc import Iterator
from typing import NamedTuple

from blake3 import blake3

from raftmft.core.manifest import ID_SIZE
from raftmft.store import files, format
from raftmft.store.format import Location
from raftmft.store.index import ChunkIndex

SPAN = 4 << 20
"""The maximum size of one read. Adjacent copies share a read."""
MAX_COPIES = 256
"""The maximum number of copies in one read. Hashing that many small ones delays other threads by milliseconds."""
MAX_GAP = 128 << 10
"""A longer range without copies is skipped."""
BLOCK = 4096
"""The offsets and lengths of direct reads must be multiples of this."""
_BUFFER = SPAN + 2 * BLOCK

Copy = tuple[bytes, Location]
"""(chunk id, location of this copy)"""


class Step(NamedTuple):
    """The result of `SegmentWalk.step`: the number of copies and bytes that were read, and the damaged copies. All
    copies before the offset `end` have been checked. It is None when the whole segment is done.
    """

    copies: int
    bytes: int
    bad: list[Copy]
    end: int | None


def segments(index: ChunkIndex) -> dict[str, int]:
    """Returns the live bytes of each segment that has indexed copies, sorted by name."""
    return {name: index.live_bytes(name) for name in sorted(index.segment_names())}


def copies(index: ChunkIndex, directory: str, segment: str, start: int = 0) -> Iterator[Copy]:
    """Yields the segment's indexed copies from offset `start`, in their order on disk.

    A finished segment's copies are found through its hint file. For any other segment, the whole index is scanned,
    which takes half a second for ten million chunks.
    """
    hint = files.read_hint(directory, segment)
    if hint is None:
        yield from (copy for copy in index.copies_in(segment) if copy[1].offset >= start)
        return
    for at in range(0, len(hint.entries), format.HINT_ENTRY):
        entry = bytes(hint.entries[at : at + format.HINT_ENTRY])
        offset = int.from_bytes(entry[ID_SIZE : ID_SIZE + 4], "big")
        if offset >= start:
            copy = entry[:ID_SIZE], Location(segment, offset, int.from_bytes(entry[ID_SIZE + 4 :], "big"))
            if index.is_named(*copy):
                yield copy


class SegmentWalk:
    """Checks one segment's copies from offset `start`. All methods block. Call `close` when done."""

    def __init__(self, index: ChunkIndex, directory: str, segment: str, start: int = 0) -> None:
        self._copies = copies(index, directory, segment, start)
        self._next = next(self._copies, None)
        self._path, self._fd, self._is_direct = os.path.join(directory, segment), -1, True
        self._buffer = mmap.mmap(-1, _BUFFER)  # page-aligned memory, as direct reads require

    def close(self) -> None:
        """Closes the file."""
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1

    def step(self) -> Step:
        """Reads the next copies, at most SPAN bytes. Raises OSError for errors that are unrelated to the copies."""
        run: list[Copy] = []
        while (copy := self._next) is not None and (not run or _are_near(run, copy)):
            run.append(copy)
            self._next = next(self._copies, None)
        bad = self._check(run) if run else []
        end = None if self._next is None else self._next[1].offset
        return Step(len(run), sum(place.length for _, place in run), bad, end)

    def _check(self, run: list[Copy]) -> list[Copy]:
        """Reads these adjacent copies and returns the damaged ones."""
        begin = run[0][1].offset - format.RECORD_HEADER
        try:
            data = self._read(begin, run[-1][1].offset + run[-1][1].length - begin)
        except OSError as error:
            if error.errno not in {*files.UNREADABLE, errno.ENOENT}:
                raise
            # Read the copies one by one to find the unreadable ones.
            return run if len(run) == 1 or error.errno == errno.ENOENT else [
                copy for one in run for copy in self._check([one])]
        with data:
            suspects = [copy for copy in run if not _is_whole(data, copy, copy[1].offset - begin)]
        return suspects if len(run) == 1 else [copy for one in suspects for copy in self._check([one])]

    def _read(self, start: int, length: int) -> memoryview:
        """Returns `length` bytes of the file, or fewer at its end. The next read invalidates the result."""
        if self._fd < 0:
            self._open()
        skip = start % BLOCK
        wanted, done = -(-(skip + length) // BLOCK) * BLOCK, 0
        with memoryview(self._buffer) as room:
            while done < skip + length:
                try:
                    got = os.preadv(self._fd, [room[done:wanted]], start - skip + done)
                except OSError as error:
                    if error.errno != errno.EINVAL or not self._is_direct:
                        raise
                    self._is_direct = False
                    self._open()
                    continue
                done += got
                if not got or got % BLOCK:
                    break  # the file ends here
            if not self._is_direct:
                os.posix_fadvise(self._fd, start - skip, wanted, os.POSIX_FADV_DONTNEED)
            return room[skip : min(done, skip + length)]

    def _open(self) -> None:
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1
        flags = os.O_RDONLY | os.O_CLOEXEC
        try:
            self._fd = os.open(self._path, flags | (os.O_DIRECT if self._is_direct else 0))
        except OSError as error:
            if error.errno != errno.EINVAL or not self._is_direct:
                raise
            self._is_direct = False
            self._fd = os.open(self._path, flags)


def _are_near(run: list[Copy], copy: Copy) -> bool:
    """Whether `copy` should share a read with the copies in `run`."""
    last, place = run[-1][1], copy[1]
    return (len(run) < MAX_COPIES and place.offset - last.offset - last.length <= MAX_GAP
            and place.offset + place.length - run[0][1].offset + format.RECORD_HEADER <= SPAN)


def _is_whole(data: memoryview, copy: Copy, at: int) -> bool:
    """Whether `data` contains the copy's intact record, with the chunk's data at offset `at`."""
    chunk_id, place = copy
    content = data[at : at + place.length]
    return (len(content) == place.length and blake3(content).digest() == chunk_id
            and format.header_matches(bytes(data[at - format.RECORD_HEADER : at]), chunk_id, place.length))
