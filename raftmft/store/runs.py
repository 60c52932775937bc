"""Runs: the sorted, immutable files of the chunk index (DESIGN.md). Integers are big-endian.

    run      magic "RMFTIRUN" | u32 version | blocks | the u32 prefix of each block's first entry | u32 CRC of those
    block    39 entries, or fewer in the last block | u32 CRC
    entry    32 B chunk id | u64 position of its arrival | u32 segment number | u32 offset | u31 length | u1 removed

A *prefix* is the first four bytes of a chunk id. A CRC also covers the file's name and the block's number, so a block
that was written to the wrong place counts as damaged.
"""

from __future__ import annotations

import os
import struct
import weakref
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from itertools import chain
from zlib import crc32

from raftmft.store import files
from raftmft.store.errors import IndexDamaged
from raftmft.store.format import pack_numbers, unpack_numbers

MAGIC = b"RMFTIRUN"
_HEADER = MAGIC + (1).to_bytes(4, "big")
ENTRY = struct.Struct(">32sQIII")
SEGMENT_NUMBER = slice(40, 44)
PER_BLOCK = 39
PAGE_BLOCKS = 16
"""The number of blocks of each run that are sorted together, which takes about a millisecond."""
PREFIXES = 1 << 32
SYNC_BYTES = 8 << 20
"""A run is synced at this interval while it is written, so that it never delays the journal's syncs for long."""
_START, _SIZE, _CRC = len(_HEADER), ENTRY.size, 4
_CONTENT = PER_BLOCK * _SIZE
_BLOCK = _CONTENT + _CRC
_WHOLE = struct.Struct(f"{_SIZE}s")

Buffer = list[dict[bytes, bytes]]
"""Concatenated entries by chunk id. There is one dict per first byte, so that no sort covers all of them."""


class Run:
    """An open run of `count` entries. Thread-safe. Reads raise IndexDamaged. The last reference closes the file."""

    def __init__(self, path: str, count: int) -> None:
        self.name, self.count, self._path = os.path.basename(path), count, path
        self._seed = crc32(self.name.encode())
        try:
            self._fd = os.open(path, os.O_RDONLY)
        except FileNotFoundError:
            raise IndexDamaged(path) from None
        weakref.finalize(self, os.close, self._fd)
        blocks = -(-count // PER_BLOCK)
        self._end = _START + count * _SIZE + blocks * _CRC
        footer = files.pread_readable(self._fd, 4 * blocks + _CRC, self._end)
        if footer[-_CRC:] != _checksum(footer[:-_CRC], self._seed):
            raise IndexDamaged(path)
        self._prefixes = unpack_numbers("I", footer[:-_CRC])

    def find(self, chunk_id: bytes, prefix: int) -> bytes:
        """Returns the chunk's entries, concatenated."""
        content, found = self.read(prefix, prefix + 1), b""
        at = content.find(chunk_id) if chunk_id in content else -1
        while at >= 0:
            if not at % _SIZE:
                found += content[at : at + _SIZE]
            at = content.find(chunk_id, at + 1)
        return found

    def read(self, low: int, high: int) -> bytes:
        """Returns the entries of all blocks that may contain a prefix in [low, high)."""
        end = bisect_left(self._prefixes, high)
        first = end - 1 if end and self._prefixes[end - 1] < low else (bisect_left(self._prefixes, low) or 1) - 1
        start, content = _START + first * _BLOCK, b""
        try:
            data = os.pread(self._fd, (end - first) * _BLOCK, start)[: self._end - start]
        except OSError as error:
            raise IndexDamaged(self._path) from error
        for number in range(end - first):
            block = data[number * _BLOCK : (number + 1) * _BLOCK]
            entries = block[:-_CRC]
            if crc32(entries, self._seed ^ first + number).to_bytes(_CRC, "big") != block[-_CRC:]:
                raise IndexDamaged(self._path)
            content += entries
        return content

    def page_end(self, low: int) -> int:
        """Returns the prefix that is PAGE_BLOCKS blocks after `low`."""
        block = bisect_right(self._prefixes, low) + PAGE_BLOCKS
        return self._prefixes[block] if block < len(self._prefixes) else PREFIXES


class RunWriter:
    """Writes a new run. Methods block and raise OSError. The last reference closes the file."""

    def __init__(self, path: str) -> None:
        self.name, self._path = os.path.basename(path), path
        self._seed = crc32(self.name.encode())
        self._fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, files.FILE_MODE)
        self._close = weakref.finalize(self, os.close, self._fd)
        self._prefixes = array("I")
        self._rest = b""
        self._count = self._synced = 0
        self._end = _START

    def add(self, entries: list[bytes]) -> None:
        """Appends sorted entries."""
        self._count += len(entries)
        content = self._rest + b"".join(entries)
        cut = len(content) - len(content) % _CONTENT
        self._rest = content[cut:]
        self._write_blocks(content[:cut])

    def finish(self) -> Run:
        """Syncs the file, but not its directory, and opens it for reading."""
        self._write_blocks(self._rest)
        prefixes = pack_numbers(self._prefixes)
        files.pwrite_all(self._fd, prefixes + _checksum(prefixes, self._seed), self._end)
        files.pwrite_all(self._fd, _HEADER, 0)
        os.fsync(self._fd)
        self._close()
        return Run(self._path, self._count)

    def _write_blocks(self, content: bytes) -> None:
        data = bytearray()
        for at in range(0, len(content), _CONTENT):
            entries = content[at : at + _CONTENT]
            data += entries + _checksum(entries, self._seed ^ len(self._prefixes))
            self._prefixes.append(prefix_of(entries))
        files.pwrite_all(self._fd, data, self._end)
        self._end += len(data)
        if self._end - self._synced >= SYNC_BYTES:
            os.fdatasync(self._fd)
            self._synced = self._end


def new_buffer() -> Buffer:
    """Returns an empty buffer, with one dictionary for each first byte of an id."""
    return [{} for _ in range(256)]


def prefix_of(chunk_id: bytes) -> int:
    """Returns the first four bytes of an id as a number. A shorter value is padded with zeros."""
    return int.from_bytes(chunk_id[:4].ljust(4, b"\0"), "big")


def removal_of(entry: bytes) -> bytes:
    """Returns the entry that cancels `entry`."""
    return entry[:-1] + bytes((entry[-1] | 1,))


def combined(content: bytes) -> list[bytes]:
    """Splits and sorts concatenated entries, and omits those that cancel each other."""
    entries: list[bytes] = sorted(chain.from_iterable(_WHOLE.iter_unpack(content)))
    if not any(last & 1 for last in set(content[_SIZE - 1 :: _SIZE])):
        return entries
    kept: list[bytes] = []
    for entry in entries:
        if entry[-1] & 1 and kept and removal_of(kept[-1]) == entry:
            kept.pop()
        else:
            kept.append(entry)
    return kept


def page_end(runs: Sequence[Run], low: int, buffered: int = 0) -> int:
    """Returns the prefix at which a page that begins at `low` ends, given the number of entries in the buffer."""
    first_bytes = max(1, 256 * PAGE_BLOCKS * PER_BLOCK // max(1, buffered))
    return min([PREFIXES, (low >> 24) + first_bytes << 24, *(run.page_end(low) for run in runs)])


def buffered_in(buffer: Buffer, low: int, high: int) -> bytes:
    """Returns at least the buffer's entries with a prefix in [low, high)."""
    return b"".join(chain.from_iterable(map(dict.values, buffer[low >> 24 : (high - 1 >> 24) + 1])))


def page(runs: Sequence[Run], buffered: bytes, low: int, high: int) -> list[bytes]:
    """Returns the combined entries of the runs and of `buffered` that have a prefix in [low, high)."""
    entries = combined(b"".join([buffered, *(run.read(low, high) for run in runs)]))
    return entries[bisect_left(entries, low, key=prefix_of) : bisect_left(entries, high, key=prefix_of)]


def _checksum(content: bytes, seed: int) -> bytes:
    return crc32(content, seed).to_bytes(_CRC, "big")
