"""The on-disk format: segments of chunk records, and a hint file for each finished segment. Integers are big-endian.

    segment  <writer>-<n>.seg    magic "RMFTSEGM" | u32 version | 16 B salt | u32 CRC of the 28 before   (32 B)
                                 then records, each at a multiple of 8
    record                       magic "RCHK" | u32 length | 32 B chunk id | u32 synced | u32 CRC        (48 B), data
    hint     <writer>-<n>.hint   magic "RMFTHINT" | u32 version | u32 count | u64 end | 16 B salt        (40 B)
                                 count x (32 B chunk id | u32 offset of the data | u24 length) | u32 CRC of all before

A record's CRC covers its header, the segment's random salt and the record's offset. When a scan searches for the next
record, it therefore cannot be misled by content that looks like one, such as an uploaded copy of a segment.

A record whose chunk id is 32 zero bytes is a *gap*. It replaces one or more discarded chunks, and its data may be a
hole in the file (reclaim.py). Scans skip it.

`synced` is the offset up to which the segment was durable when the record was written. A scan after a crash treats
everything below the highest such mark as durable, and hashes only the records beyond it, where a header may have
reached the disk without its data, in any order. The data of every record is checked against its BLAKE3 id when it is
read.
"""

from __future__ import annotations

import re
import struct
import sys
import zlib
from array import array
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import starmap
from operator import itemgetter
from typing import NamedTuple, Protocol

from raftmft.core.manifest import ID_SIZE, MAX_STORED
from raftmft.errors import CorruptFile

VERSION = 1
ALIGNMENT = 8
SALT_SIZE = 16
MAX_CHUNK = MAX_STORED
GAP = bytes(ID_SIZE)
"""The chunk id of a gap."""
MAX_SEGMENT = (1 << 32) - 1
"""Offsets are 32 bits wide."""
SEGMENT_MAGIC = b"RMFTSEGM"
RECORD_MAGIC = b"RCHK"
HINT_MAGIC = b"RMFTHINT"
SEGMENT_SUFFIX = ".seg"
HINT_SUFFIX = ".hint"

_SEGMENT = struct.Struct(f">8sI{SALT_SIZE}sI")
_RECORD = struct.Struct(f">4sI{ID_SIZE}sII")
_RECORD_START = struct.Struct(f">4sI{ID_SIZE}s")
_HINT = struct.Struct(f">8sIIQ{SALT_SIZE}s")
_ENTRY = struct.Struct(f">{ID_SIZE}sIBH")
_CRC = struct.Struct(">I")
SEGMENT_HEADER = _SEGMENT.size
RECORD_HEADER = _RECORD.size
HINT_ENTRY = _ENTRY.size
_WRITER = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,63}")
_SEGMENT_NAME = re.compile(r"([A-Za-z0-9_][A-Za-z0-9_.-]{0,63})-([0-9]{6,12})\.seg")
DIGEST_MASK = (1 << 64) - 1

SegmentEntry = tuple[bytes, int, int]
"""(chunk id, offset, length) of a copy in a segment."""
offset_of = itemgetter(1)
"""Returns the offset of a SegmentEntry."""


class Location(NamedTuple):
    """The location of a chunk's data: the segment's file name, and its offset (after the header) and length.

    Both are in bytes.
    """

    segment: str
    offset: int
    length: int


make_location: Callable[[tuple[str, int, int]], Location] = partial(tuple.__new__, Location)
"""Creates a Location from a tuple in half the time of its constructor, for code that runs once per chunk."""


class LocationLike(Protocol):
    """Any object with the attributes of a Location."""

    @property
    def segment(self) -> str: ...
    @property
    def offset(self) -> int: ...
    @property
    def length(self) -> int: ...


class RecordHeader(NamedTuple):
    """A valid record header. `offset` is that of the data."""

    chunk_id: bytes
    offset: int
    length: int
    synced: int

    @property
    def end(self) -> int:
        """The offset of the next record."""
        return aligned(self.offset + self.length)


def aligned(offset: int) -> int:
    """Rounds `offset` up to the next position at which a record may begin."""
    return (offset + ALIGNMENT - 1) & -ALIGNMENT


def record_size(length: int) -> int:
    """Returns the size of a record with `length` bytes of data, including its header and padding."""
    return (RECORD_HEADER + length + ALIGNMENT - 1) & -ALIGNMENT


def fingerprint(chunk_id: bytes, offset: int, length: int) -> int:
    """Returns 64 bits that identify a copy within its segment."""
    return offset << 32 | zlib.crc32(chunk_id, length)


def digest_of(entries: Iterable[SegmentEntry]) -> int:
    """Returns the sum of the fingerprints, in 64 bits."""
    return sum(starmap(fingerprint, entries)) & DIGEST_MASK


def pack_numbers(numbers: array[int]) -> bytes:
    """Returns the array's content in big-endian order."""
    return unpack_numbers(numbers.typecode, numbers.tobytes()).tobytes()


def unpack_numbers(typecode: str, content: bytes) -> array[int]:
    """Reverses `pack_numbers`."""
    numbers = array(typecode, content)
    if sys.byteorder == "little":
        numbers.byteswap()
    return numbers


def check_writer(writer: str) -> str:
    """Returns `writer` if it is a valid writer name. Raises ValueError otherwise."""
    if not _WRITER.fullmatch(writer):
        raise ValueError(f"a writer's name is 1 to 64 letters, digits, '_', '.' or '-', not {writer!r}")
    return writer


def segment_name(writer: str, number: int) -> str:
    """Returns the file name of a writer's segment with this number."""
    return f"{writer}-{number:06d}{SEGMENT_SUFFIX}"


def parse_segment_name(name: str) -> tuple[str, int] | None:
    """Returns (writer, number), or None if `name` is not a segment name. A segment name never contains '/'."""
    match = _SEGMENT_NAME.fullmatch(name)
    return (match[1], int(match[2])) if match else None


def last_number(segments: Iterable[str], writer: str) -> int:
    """Returns the highest number among the writer's segments, or 0."""
    parsed = filter(None, (parse_segment_name(name) for name in segments if name.startswith(writer)))
    return max((number for owner, number in parsed if owner == writer), default=0)


def hint_name(segment: str) -> str:
    """Returns the name of the segment's hint file."""
    return segment.removesuffix(SEGMENT_SUFFIX) + HINT_SUFFIX


def pack_segment_header(salt: bytes) -> bytes:
    """Returns a segment's header."""
    head = _SEGMENT.pack(SEGMENT_MAGIC, VERSION, salt, 0)[: -_CRC.size]
    return head + _CRC.pack(zlib.crc32(head))


def parse_segment_header(head: bytes, name: str) -> bytes | None:
    """Returns the salt, or None if the header is damaged or missing. Raises CorruptFile for another format version."""
    if len(head) < SEGMENT_HEADER:
        return None
    magic, version, salt, crc = _SEGMENT.unpack_from(head)
    if magic != SEGMENT_MAGIC or crc != zlib.crc32(head[: SEGMENT_HEADER - _CRC.size]):
        return None
    if version != VERSION:
        raise CorruptFile(
            f"{name} has segment format {version}, but this version supports format {VERSION}: run the "
            "version of raftmft that wrote it"
        )
    return bytes(salt)


class RecordCodec:
    """Writes and checks the record headers of one segment."""

    __slots__ = ("_seed",)

    def __init__(self, salt: bytes) -> None:
        self._seed = zlib.crc32(salt)

    def pack(self, chunk_id: bytes, length: int, offset: int, synced: int) -> bytes:
        """Returns the header for a record that begins at `offset`."""
        crc = zlib.crc32(_RECORD.pack(RECORD_MAGIC, length, chunk_id, synced, offset), self._seed)
        return _RECORD.pack(RECORD_MAGIC, length, chunk_id, synced, crc)

    def parse(self, head: bytes | memoryview, offset: int) -> RecordHeader | None:
        """Parses the record header at `offset`. Returns None if it is invalid or was written for another offset."""
        if len(head) < RECORD_HEADER or offset % ALIGNMENT:
            return None
        magic, length, chunk_id, synced, crc = _RECORD.unpack_from(head)
        if magic != RECORD_MAGIC or not 0 < length <= MAX_CHUNK or synced > offset:
            return None
        # The offset takes the place of the CRC field, so it is covered by the CRC without being stored.
        if crc != zlib.crc32(_RECORD.pack(magic, length, chunk_id, synced, offset), self._seed):
            return None
        return RecordHeader(chunk_id, offset + RECORD_HEADER, length, synced)


def header_matches(record: bytes | bytearray, chunk_id: bytes, length: int) -> bool:
    """Whether `record` begins with a header for this chunk. The CRC is not checked, because the caller knows the
    expected values and hashes the data.
    """
    return len(record) >= RECORD_HEADER and record.startswith(_RECORD_START.pack(RECORD_MAGIC, length, chunk_id))


def pack_entry(chunk_id: bytes, offset: int, length: int) -> bytes:
    """Returns one packed entry of a hint file."""
    return _ENTRY.pack(chunk_id, offset, length >> 16, length & 0xFFFF)


def unpack_entries(entries: bytes | bytearray | memoryview) -> Iterator[SegmentEntry]:
    """Yields (chunk id, offset, length) for each entry."""
    for chunk_id, offset, high, low in _ENTRY.iter_unpack(entries):
        yield chunk_id, offset, high << 16 | low


class Hint(NamedTuple):
    """The content of a hint file: the packed `entries`, the segment's size (`end`), and the segment's `salt`."""

    entries: bytes | bytearray | memoryview
    end: int
    salt: bytes


def pack_hint(hint: Hint) -> bytes:
    """Returns the encoded hint file."""
    count = len(hint.entries) // HINT_ENTRY
    body = _HINT.pack(HINT_MAGIC, VERSION, count, hint.end, hint.salt) + bytes(hint.entries)
    return body + _CRC.pack(zlib.crc32(body))


def parse_hint(content: bytes) -> Hint | None:
    """Returns the hint, or None if it is damaged or has another version. The segment must then be scanned."""
    if len(content) < _HINT.size + _CRC.size:
        return None
    view = memoryview(content)
    magic, version, count, end, salt = _HINT.unpack_from(content)
    if magic != HINT_MAGIC or version != VERSION or len(content) != _HINT.size + count * HINT_ENTRY + _CRC.size:
        return None
    if _CRC.unpack_from(content, len(content) - _CRC.size)[0] != zlib.crc32(view[: -_CRC.size]):
        return None
    entries = view[_HINT.size : -_CRC.size]
    if content.find(GAP, _HINT.size) >= 0:  # written after a scan by a version that does not know gaps
        entries = memoryview(
            b"".join(one for (one,) in struct.iter_unpack(f"{HINT_ENTRY}s", entries) if not one.startswith(GAP))
        )
    return Hint(entries, end, salt)
