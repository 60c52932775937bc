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
"""Bytes read at once, at most; copies that lie beside each other share a read."""
MAX_COPIES = 256
"""As many small ones are read at once: hashing them holds up the process's other threads for milliseconds."""
MAX_GAP = 128 << 10
"""A longer stretch without copies is not read."""
BLOCK = 4096
"""What places and lengths of direct reads are multiples of."""
_BUFFER = SPAN + 2 * BLOCK

Copy = tuple[bytes, Location]
"""(chunk id, where this copy of it lies)"""


class Step(NamedTuple):
    """What `SegmentWalk.step` did: how many copies and bytes were read, and which were bad. `end`: all before it is
    done; None: the whole segment is.
    """

    copies: int
    bytes: int
    bad: list[Copy]
    end: int | None


def segments(index: ChunkIndex) -> dict[str, int]:
    """Every segment that the index names copies in -> how many bytes they take; in order of their names."""
    return {name: index.live_bytes(name) for name in sorted(index.segment_names())}


def copies(index: ChunkIndex, directory: str, segment: str, start: int = 0) -> Iterator[Copy]:
    """The copies that the index names in a segment, from offset `start` on, in their order. A finished segment's are
    found by its hint file, those of another one by a look at the whole index (half a second for ten million chunks).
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
    """One segment's copies, from `start` on. All methods block; `close` it at the end."""

    def __init__(self, index: ChunkIndex, directory: str, segment: str, start: int = 0) -> None:
        self._copies = copies(index, directory, segment, start)
        self._next = next(self._copies, None)
        self._path, self._fd, self._is_direct = os.path.join(directory, segment), -1, True
        self._buffer = mmap.mmap(-1, _BUFFER)  # memory that begins with a page, as direct reads want it

    def close(self) -> None:
        """The file is let go of."""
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
        """Which of these copies, which lie beside each other, are bad."""
        begin = run[0][1].offset - format.RECORD_HEADER
        try:
            data = self._read(begin, run[-1][1].offset + run[-1][1].length - begin)
        except OSError as error:
            if error.errno not in {*files.UNREADABLE, errno.ENOENT}:
                raise
            # Which of them the disk cannot read, each tells for itself.
            return run if len(run) == 1 or error.errno == errno.ENOENT else [
                copy for one in run for copy in self._check([one])]
        with data:
            suspects = [copy for copy in run if not _is_whole(data, copy, copy[1].offset - begin)]
        return suspects if len(run) == 1 else [copy for one in suspects for copy in self._check([one])]

    def _read(self, start: int, length: int) -> memoryview:
        """`length` bytes of the file, fewer where it ends; they stand until the next read."""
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
    """Whether a copy is to be read together with those before it."""
    last, place = run[-1][1], copy[1]
    return (len(run) < MAX_COPIES and place.offset - last.offset - last.length <= MAX_GAP
            and place.offset + place.length - run[0][1].offset + format.RECORD_HEADER <= SPAN)


def _is_whole(data: memoryview, copy: Copy, at: int) -> bool:
    """Whether the copy's record stands in `data`, its data from `at` on."""
    chunk_id, place = copy
    content = data[at : at + place.length]
    return (len(content) == place.length and blake3(content).digest() == chunk_id
            and format.header_matches(bytes(data[at - format.RECORD_HEADER : at]), chunk_id, place.length))
