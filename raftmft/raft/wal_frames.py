"""Reads and verifies frames of SQLite's write-ahead log. SQLite itself verifies them only when it recovers a WAL.

Each frame has a checksum that continues the previous frame's. Computing it word by word would take longer in Python
than applying the entry did. The checksum is linear, however: the sum of the frames' checksums is the checksum of the
word-wise sum of the frames, continued from the sum of their predecessors' checksums. The frames are therefore added as
large integers, and the checksum is computed once.

The format: https://www.sqlite.org/fileformat2.html#the_write_ahead_log
"""

from __future__ import annotations

import os
import struct
import sys
import zlib
from collections.abc import Iterable, Sequence
from itertools import compress, repeat

HEAD_BYTES = 32
FRAME_HEAD_BYTES = 24
_SALT_OFFSET = 16
_FRAME_SALT_OFFSET = 8
_SALT_BYTES = 8
_PAGE_COUNT_OFFSET = 4
_PAGE_COUNT_BYTES = 4
_CHECKSUM = struct.Struct(">II")
_FRAMES_PER_READ = 128
_SECTOR_BYTES = 512
_WORD = 0xFFFFFFFF
_NO_SALT = bytes(_SALT_BYTES)

Versions = dict[int, tuple[int, int]]
"""For each page, the number of its last frame and the CRC-32 of its content. Frames count from 0, and pages from 1."""


class PageDamaged(Exception):
    """A page in the WAL or in the state file is not what SQLite has written."""


class WalFrames:
    """The frames of the WAL that is open as `fd`. The methods block, and may raise OSError."""

    def __init__(self, fd: int, page_bytes: int) -> None:
        self._fd = fd
        self.page_bytes = page_bytes
        self.frame_bytes = FRAME_HEAD_BYTES + page_bytes
        self._frame = struct.Struct(f">I4x{_SALT_BYTES}sII{page_bytes}s")

    def salt(self) -> bytes:
        """Returns the value that changes whenever the WAL restarts."""
        return os.pread(self._fd, _SALT_BYTES, _SALT_OFFSET)

    def has_frame(self, frame: int) -> bool:
        """Returns whether this frame was written since the last restart."""
        salt = os.pread(self._fd, _SALT_BYTES, self._offset(frame) + _FRAME_SALT_OFFSET)
        return bool(salt) and salt == self.salt()

    def contents(self, frames: Iterable[int]) -> Iterable[bytes]:
        """Yields the pages in these frames, unverified."""
        offsets = [HEAD_BYTES + frame * self.frame_bytes + FRAME_HEAD_BYTES for frame in frames]
        return map(os.pread, repeat(self._fd), repeat(self.page_bytes), offsets)

    def scan(self, first: int, end: int, salt: bytes) -> Versions:
        """Verifies the frames of committed transactions, and returns their pages. Raises PageDamaged."""
        versions: Versions = {}
        heads = _WordSums(_FRAME_SALT_OFFSET)
        contents = _WordSums(self.page_bytes)
        seed = [0, 0]  # the sum of the predecessors' checksums, each of which has two halves
        expected = [0, 0]  # the sum of the frames' own checksums
        unsalted: list[int] = []
        for start in range(first, end, _FRAMES_PER_READ):
            count = min(_FRAMES_PER_READ, end - start)
            data = self._read(self._offset(start), count * self.frame_bytes)
            pages, salts, *checksums, bodies = zip(*self._frame.iter_unpack(data), strict=True)
            if 0 in pages or not {salt, _NO_SALT}.issuperset(salts):
                raise PageDamaged("its WAL has lost a frame")
            # The WAL's header and a frame's header both end with the salt and the checksum.
            previous_offset = self._offset(start - 1) + _FRAME_SALT_OFFSET if start else _SALT_OFFSET
            before = self._read(previous_offset, _SALT_BYTES + _CHECKSUM.size)
            # Some SQLite versions omit salt and checksum from the rest of a transaction that has outgrown its cache
            # and returned to a savepoint. Those frames and the next cannot be verified.
            unsalted += [frame for frame, own in enumerate(salts, start) if own == _NO_SALT]
            usable = [_NO_SALT not in pair for pair in zip((before[:_SALT_BYTES], *salts), salts, strict=False)]
            for half, previous in enumerate(_CHECKSUM.unpack_from(before, _SALT_BYTES)):
                seed[half] += sum(compress((previous, *checksums[half]), usable))
                expected[half] += sum(compress(checksums[half], usable))
            offsets = compress(range(0, len(data), self.frame_bytes), usable)
            heads.add([data[at : at + _FRAME_SALT_OFFSET] for at in offsets])
            contents.add(compress(bodies, usable))
            last_frames = dict(zip(pages, range(start, start + count), strict=True))
            crcs = map(zlib.crc32, [bodies[frame - start] for frame in last_frames.values()])
            versions.update({page: (frame, crc) for (page, frame), crc in zip(last_frames.items(), crcs, strict=True)})
        if len(unsalted) == 1 and self._is_erased(unsalted[0]):
            raise PageDamaged("its WAL has lost a sector")
        if _checksum(seed, [*heads.pairs(), *contents.pairs()]) != [half & _WORD for half in expected]:
            raise PageDamaged("a frame of its WAL fails its checksum")
        # After a return to a savepoint, frames may be beyond the end of the database. They are never flushed.
        page_count = int.from_bytes(self._read(self._offset(end - 1) + _PAGE_COUNT_OFFSET, _PAGE_COUNT_BYTES), "big")
        return {page: version for page, version in versions.items() if page <= page_count}

    def _is_erased(self, frame: int) -> bool:
        offset = self._offset(frame) + _FRAME_SALT_OFFSET
        return offset % _SECTOR_BYTES == 0 and not any(self._read(offset, _SECTOR_BYTES))

    def _offset(self, frame: int) -> int:
        return HEAD_BYTES + frame * self.frame_bytes

    def _read(self, offset: int, size_bytes: int) -> bytes:
        data = os.pread(self._fd, size_bytes, offset)
        if len(data) < size_bytes:
            raise PageDamaged("its WAL is truncated")
        return data


class _WordSums:
    """Adds strings of 32-bit words, word by word. Every other word is added separately, to leave space for carries."""

    def __init__(self, size_bytes: int) -> None:
        self._size_bytes = size_bytes
        self._low_mask = int.from_bytes(_WORD.to_bytes(8, "little") * (size_bytes // 8), "little")
        self._total = self._low = 0

    def add(self, strings: Iterable[bytes]) -> None:
        numbers = list(map(int.from_bytes, strings, repeat(sys.byteorder)))
        self._total += sum(numbers)
        self._low += sum([number & self._low_mask for number in numbers])

    def pairs(self) -> Iterable[tuple[int, int]]:
        """Returns the sums of the words, two at a time, in their order in the strings."""
        low, high = (
            memoryview(number.to_bytes(self._size_bytes, sys.byteorder)).cast("Q")
            for number in (self._low, (self._total - self._low) >> 32)
        )
        return zip(low, high, strict=True) if sys.byteorder == "little" else zip(high, low, strict=True)


def _checksum(seed: Sequence[int], pairs: Iterable[tuple[int, int]]) -> list[int]:
    first, second = seed
    for even, odd in pairs:
        first = (first + even + second) & _WORD
        second = (second + odd + first) & _WORD
    return [first, second]
