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

from raftmft.store import files, format, scan
from raftmft.store.format import Location, SegmentEntry, digest_of, fingerprint
from raftmft.store.index import ChunkIndex

MAX_READ_BYTES = 4 << 20
"""The maximum size of one read. Adjacent copies share a read."""
MAX_COPIES = 256
"""The maximum number of copies in one read. Hashing that many small ones delays other threads by milliseconds."""
MAX_SKIPPED_BYTES = 128 << 10
"""A longer range without copies is skipped."""
BLOCK_BYTES = 4096
"""The offsets and lengths of direct reads must be multiples of this."""
_BUFFER_BYTES = MAX_READ_BYTES + 2 * BLOCK_BYTES

Copy = tuple[bytes, Location]
"""(chunk id, location of this copy)"""


class WalkStep(NamedTuple):
    """The result of `SegmentWalk.step`: the number of copies and bytes that were read, and the damaged copies. All
    copies before the offset `end` have been checked. It is None when the whole segment is done.
    """

    copies: int
    bytes: int
    bad: list[Copy]
    end: int | None


def copies(index: ChunkIndex, directory: str, segment: str, start: int = 0) -> Iterator[Copy]:
    """Yields the segment's indexed copies from offset `start`, in their order on disk.

    They are found through its hint file or its record headers. Only if those are damaged is the whole index read.
    """
    with index.lock:
        digest = index.digest(segment)
        garbage = index.garbage(segment)
        count = index.copy_count(segment)
    if not count:
        return
    hint = files.read_hint(directory, segment)
    entries = list(format.unpack_entries(hint.entries)) if hint else _headers(os.path.join(directory, segment))
    known = entries[: count + len(garbage)]
    if digest_of(known) == digest:
        entries = [entry for entry in known if fingerprint(*entry) not in garbage]
    else:
        entries = [
            (chunk_id, offset, length)
            for chunk_id, offset, length in entries
            if index.is_named(chunk_id, Location(segment, offset, length))
        ]
        dropped = len(index.garbage(segment) - garbage)
        if hint is None and len(entries) < min(count - dropped, index.copy_count(segment)):
            entries = index.entries_in(segment)
    for chunk_id, offset, length in entries:
        if offset >= start:
            yield chunk_id, Location(segment, offset, length)


def _headers(path: str) -> list[SegmentEntry]:
    try:
        with open(path, "rb", buffering=0) as file:
            salt = format.parse_segment_header(files.pread_readable(file.fileno(), format.SEGMENT_HEADER, 0), path)
            return scan.headers(file.fileno(), salt) if salt else []
    except FileNotFoundError:
        return []


class SegmentWalk:
    """Checks one segment's copies from offset `start`. All methods block. Call `close` when done."""

    def __init__(self, index: ChunkIndex, directory: str, segment: str, start: int = 0) -> None:
        self._copies = copies(index, directory, segment, start)
        self._next = next(self._copies, None)
        self._path = os.path.join(directory, segment)
        self._fd = -1
        self._is_direct = True
        self._buffer = mmap.mmap(-1, _BUFFER_BYTES)  # page-aligned memory, as direct reads require

    def close(self) -> None:
        """Closes the file."""
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1

    def step(self) -> WalkStep:
        """Reads the next copies, at most MAX_READ_BYTES. Raises OSError for errors that are unrelated to the copies."""
        batch: list[Copy] = []
        while (copy := self._next) is not None and (not batch or _are_near(batch, copy)):
            batch.append(copy)
            self._next = next(self._copies, None)
        bad = self._check(batch) if batch else []
        end = None
        if self._next is not None:
            _, following = self._next
            end = following.offset
        return WalkStep(len(batch), sum(place.length for _, place in batch), bad, end)

    def _check(self, batch: list[Copy]) -> list[Copy]:
        """Reads these adjacent copies and returns the damaged ones."""
        _, first = batch[0]
        _, last = batch[-1]
        begin = first.offset - format.RECORD_HEADER
        try:
            data = self._read(begin, last.offset + last.length - begin)
        except OSError as error:
            if error.errno == errno.ENOENT:
                return batch
            if error.errno not in files.UNREADABLE:
                raise
            suspects = batch
        else:
            with data:
                suspects = [copy for copy in batch if not _is_intact(data, begin, copy)]
        if len(batch) == 1:
            return suspects
        # Each suspect is read again on its own, so that only the damaged ones are reported.
        return [copy for suspect in suspects for copy in self._check([suspect])]

    def _read(self, start: int, length: int) -> memoryview:
        """Returns `length` bytes of the file, or fewer at its end. The next read invalidates the result."""
        if self._fd < 0:
            self._open()
        skip = start % BLOCK_BYTES
        wanted = -(-(skip + length) // BLOCK_BYTES) * BLOCK_BYTES
        done = 0
        with memoryview(self._buffer) as buffer:
            while done < skip + length:
                try:
                    got = os.preadv(self._fd, [buffer[done:wanted]], start - skip + done)
                except OSError as error:
                    if error.errno != errno.EINVAL or not self._is_direct:
                        raise
                    self._is_direct = False
                    self._open()
                    continue
                done += got
                if not got or got % BLOCK_BYTES:
                    break  # the file ends here
            if not self._is_direct:
                os.posix_fadvise(self._fd, start - skip, wanted, os.POSIX_FADV_DONTNEED)
            return buffer[skip : min(done, skip + length)]

    def _open(self) -> None:
        self.close()
        flags = os.O_RDONLY | os.O_CLOEXEC
        try:
            self._fd = os.open(self._path, flags | (os.O_DIRECT if self._is_direct else 0))
        except OSError as error:
            if error.errno != errno.EINVAL or not self._is_direct:
                raise
            self._is_direct = False
            self._fd = os.open(self._path, flags)


def _are_near(batch: list[Copy], copy: Copy) -> bool:
    """Whether `copy` should share a read with the copies in `batch`."""
    _, first = batch[0]
    _, last = batch[-1]
    _, place = copy
    return (
        len(batch) < MAX_COPIES
        and place.offset - last.offset - last.length <= MAX_SKIPPED_BYTES
        and place.offset + place.length - first.offset + format.RECORD_HEADER <= MAX_READ_BYTES
    )


def _is_intact(data: memoryview, begin: int, copy: Copy) -> bool:
    """Whether `data`, which was read from the offset `begin`, contains the copy's intact record."""
    chunk_id, place = copy
    at = place.offset - begin
    content = data[at : at + place.length]
    return (
        len(content) == place.length
        and blake3(content).digest() == chunk_id
        and format.header_matches(bytes(data[at - format.RECORD_HEADER : at]), chunk_id, place.length)
    )
