"""Runs: the sorted, immutable files of the chunk index (DESIGN.md). Integers are big-endian.

    run      magic "RMFTIRUN" | u32 version | blocks | footer
    footer   the u32 prefix of each block's first entry | u32 CRC | the u64 words of the filter | u32 CRC
    block    39 entries, or fewer in the last block | u32 CRC
    entry    32 B chunk id | u64 position of its arrival | u32 segment number | u32 offset | u31 length | u1 removed

A *prefix* is the first four bytes of a chunk id. A CRC also covers the file's name and the block's number, so a block
that was written to the wrong place counts as damaged.

The *filter* is a Bloom filter in which each id sets up to four bits of one word. The prefix modulo the number of words
selects the word, and the next four bytes select the bits.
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
FIRST_BYTE_SHIFT = 24
"""Converts between a prefix and its first byte."""
SYNC_BYTES = 8 << 20
"""A run is synced at this interval while it is written, so that it never delays the journal's syncs for long."""
PER_WORD = 8
"""Entries per word of a filter. About one absent id in thirty then passes it."""
MAX_FILTERED = 6 << 20
"""The filter of a larger run has a single word, which every id passes. This bounds the memory of all filters."""
_HEADER_BYTES = len(_HEADER)
_ENTRY_BYTES = ENTRY.size
_CRC_BYTES = 4
_PREFIX_BYTES = 4
_WORD_BYTES = 8
_CONTENT_BYTES = PER_BLOCK * _ENTRY_BYTES
_BLOCK_BYTES = _CONTENT_BYTES + _CRC_BYTES
_RAW_ENTRY = struct.Struct(f"{_ENTRY_BYTES}s")
_KEY = struct.Struct(">I4B")
_KEY_OF_ENTRY = struct.Struct(f"{_KEY.format}{_ENTRY_BYTES - _KEY.size}x")
_BIT = [1 << (byte % 64) for byte in range(256)]

Buffer = list[dict[bytes, bytes]]
"""Concatenated entries by chunk id. There is one dict (*shard*) per first byte, so that no sort covers all of them."""
SHARDS = 256


class IndexRun:
    """An open run of `count` entries. Thread-safe. Reads raise IndexDamaged. The last reference closes the file."""

    def __init__(self, path: str, count: int) -> None:
        self.name = os.path.basename(path)
        self.count = count
        self._path = path
        self._seed = crc32(self.name.encode())
        try:
            self._fd = os.open(path, os.O_RDONLY)
        except FileNotFoundError:
            raise IndexDamaged(path) from None
        weakref.finalize(self, os.close, self._fd)
        blocks = -(-count // PER_BLOCK)
        self._end = _HEADER_BYTES + count * _ENTRY_BYTES + blocks * _CRC_BYTES
        filter_start = self._end + blocks * _PREFIX_BYTES + _CRC_BYTES
        self._prefixes = self._read_numbers("I", self._end, blocks)
        self.words = max(1, (os.fstat(self._fd).st_size - filter_start) // _WORD_BYTES)
        self.filter = self._read_numbers("Q", filter_start, self.words)
        self._recent = (0, 0, b"")
        """The range and content of the blocks that were last read. Lookups in the order of ids share them."""

    def _read_numbers(self, typecode: str, start: int, count: int) -> array[int]:
        size = count * array(typecode).itemsize
        content = files.pread_readable(self._fd, size, start)
        if files.pread_readable(self._fd, _CRC_BYTES, start + size) != _checksum(content, self._seed):
            raise IndexDamaged(self._path)
        return unpack_numbers(typecode, content)

    def find(self, chunk_id: bytes, prefix: int) -> bytes:
        """Returns the chunk's entries, concatenated."""
        content = self.read(prefix, prefix + 1)
        found = b""
        at = content.find(chunk_id)
        while at >= 0:
            if not at % _ENTRY_BYTES:
                found += content[at : at + _ENTRY_BYTES]
            at = content.find(chunk_id, at + 1)
        return found

    def read(self, low: int, high: int) -> bytes:
        """Returns the entries of all blocks that may contain a prefix in [low, high)."""
        end = bisect_left(self._prefixes, high)
        if end and self._prefixes[end - 1] < low:
            first = end - 1  # no block begins within the range, which saves a second search
        else:
            first = bisect_left(self._prefixes, low)
            if first:
                first -= 1  # the preceding block may end with such entries
        recent_first, recent_end, recent_content = self._recent
        if recent_first == first and recent_end == end:
            return recent_content
        start = _HEADER_BYTES + first * _BLOCK_BYTES
        content = b""
        try:
            data = os.pread(self._fd, (end - first) * _BLOCK_BYTES, start)[: self._end - start]
        except OSError as error:
            raise IndexDamaged(self._path) from error
        for number in range(end - first):
            block = data[number * _BLOCK_BYTES : (number + 1) * _BLOCK_BYTES]
            entries = block[:-_CRC_BYTES]
            if crc32(entries, self._seed ^ (first + number)).to_bytes(_CRC_BYTES, "big") != block[-_CRC_BYTES:]:
                raise IndexDamaged(self._path)
            content += entries
        self._recent = first, end, content
        return content

    def page_end(self, low: int) -> int:
        """Returns the prefix that is PAGE_BLOCKS blocks after `low`."""
        block = bisect_right(self._prefixes, low) + PAGE_BLOCKS
        return self._prefixes[block] if block < len(self._prefixes) else PREFIXES


class RunWriter:
    """Writes a run of about `count` entries. Methods block and raise OSError. The last reference closes the file."""

    def __init__(self, path: str, count: int) -> None:
        self.name = os.path.basename(path)
        self._path = path
        self._seed = crc32(self.name.encode())
        self._fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, files.FILE_MODE)
        self._close = weakref.finalize(self, os.close, self._fd)
        self._prefixes = array("I")
        words = 1 + count // PER_WORD if count <= MAX_FILTERED else 1
        self._filter = array("Q", [0]) * words
        self._rest = b""
        self._count = self._synced = 0
        self._end = _HEADER_BYTES

    def add(self, entries: list[bytes]) -> None:
        """Appends sorted entries."""
        self._count += len(entries)
        content = self._rest + b"".join(entries)
        cut = len(content) - len(content) % _CONTENT_BYTES
        self._rest = content[cut:]
        self._write_blocks(content[:cut])

    def finish(self) -> IndexRun:
        """Syncs the file, but not its directory, and opens it for reading."""
        self._write_blocks(self._rest)
        for content in map(pack_numbers, (self._prefixes, self._filter)):
            files.pwrite_all(self._fd, content + _checksum(content, self._seed), self._end)
            self._end += len(content) + _CRC_BYTES
        files.pwrite_all(self._fd, _HEADER, 0)
        os.fsync(self._fd)
        self._close()
        return IndexRun(self._path, self._count)

    def _write_blocks(self, content: bytes) -> None:
        words = self._filter
        count = len(self._filter)
        for prefix, a, b, c, d in _KEY_OF_ENTRY.iter_unpack(content):
            words[prefix % count] |= _BIT[a] | _BIT[b] | _BIT[c] | _BIT[d]
        data = bytearray()
        for at in range(0, len(content), _CONTENT_BYTES):
            entries = content[at : at + _CONTENT_BYTES]
            data += entries + _checksum(entries, self._seed ^ len(self._prefixes))
            self._prefixes.append(prefix_of(entries))
        files.pwrite_all(self._fd, data, self._end)
        self._end += len(data)
        if self._end - self._synced >= SYNC_BYTES:
            os.fdatasync(self._fd)
            self._synced = self._end


def search(runs: Sequence[IndexRun], chunk_id: bytes) -> bytes:
    """Returns the chunk's entries in these runs, concatenated. Raises IndexDamaged."""
    prefix, a, b, c, d = _KEY.unpack_from(chunk_id)
    bits = _BIT[a] | _BIT[b] | _BIT[c] | _BIT[d]
    content = b""
    for run in runs:
        if run.filter[prefix % run.words] & bits == bits:
            content += run.find(chunk_id, prefix)
    return content


def new_buffer() -> Buffer:
    """Returns an empty buffer, with one dictionary for each first byte of an id."""
    return [{} for _ in range(SHARDS)]


def prefix_of(chunk_id: bytes) -> int:
    """Returns the first four bytes of an id as a number. A shorter value is padded with zeros."""
    return int.from_bytes(chunk_id[:4].ljust(4, b"\0"), "big")


def removal_of(entry: bytes) -> bytes:
    """Returns the entry that cancels `entry`."""
    return entry[:-1] + bytes((entry[-1] | 1,))


def combined(content: bytes) -> list[bytes]:
    """Splits and sorts concatenated entries, and omits those that cancel each other."""
    entries: list[bytes] = sorted(chain.from_iterable(_RAW_ENTRY.iter_unpack(content)))
    last_bytes = set(content[_ENTRY_BYTES - 1 :: _ENTRY_BYTES])
    if not any(last & 1 for last in last_bytes):
        return entries  # there are no removals
    kept: list[bytes] = []
    for entry in entries:
        if entry[-1] & 1 and kept and removal_of(kept[-1]) == entry:
            kept.pop()
        else:
            kept.append(entry)
    return kept


def page_end(runs: Sequence[IndexRun], low: int, buffered: int = 0) -> int:
    """Returns the prefix at which a page that begins at `low` ends, given the number of entries in the buffer."""
    shards = max(1, SHARDS * PAGE_BLOCKS * PER_BLOCK // max(1, buffered))  # these contain about a page of entries
    buffer_end = ((low >> FIRST_BYTE_SHIFT) + shards) << FIRST_BYTE_SHIFT
    return min([PREFIXES, buffer_end, *(run.page_end(low) for run in runs)])


def buffered_in(buffer: Buffer, low: int, high: int) -> bytes:
    """Returns at least the buffer's entries with a prefix in [low, high)."""
    first = low >> FIRST_BYTE_SHIFT
    last = (high - 1) >> FIRST_BYTE_SHIFT
    return b"".join(chain.from_iterable(map(dict.values, buffer[first : last + 1])))


def page(runs: Sequence[IndexRun], buffered: bytes, low: int, high: int) -> list[bytes]:
    """Returns the combined entries of the runs and of `buffered` that have a prefix in [low, high)."""
    entries = combined(b"".join([buffered, *(run.read(low, high) for run in runs)]))
    return entries[bisect_left(entries, low, key=prefix_of) : bisect_left(entries, high, key=prefix_of)]


def _checksum(content: bytes, seed: int) -> bytes:
    return crc32(content, seed).to_bytes(_CRC_BYTES, "big")
