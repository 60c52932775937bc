"""The on-disk format of the journal's files (*segments*): headers, batches and records. journal.py manages the files.

    segment = MAGIC(16) version(u32) salt(u64) crc32(u32) batch+
    batch   = "RMFB" length(u32) offset(u64) crc32(u32, over salt, length, offset, records) records
    record  = kind(u8) length(u32) body;  all integers little-endian
    kind 1  entry: index(u64) term(u64) command         kind 2  truncate: discards every entry from index(u64) on
    kind 3  hard state: term(u64) voted-for(utf-8)      kind 4  commit: index(u64), which may lag
    kind 5  base: index(u64) term(u64) configuration    kind 6  reset: a base where a snapshot replaces all before it

A segment's first record is its base: the end of the log when the segment was created, and the configuration at that
point (empty for the initial one). This allows whole segments to be deleted from the front of the log. A batch is valid
only at its own offset and with its segment's random salt, so bytes inside a command cannot be mistaken for a batch.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterator
from random import SystemRandom
from typing import NamedTuple

from raftmft.errors import CorruptFile, PromisesLost
from raftmft.raft.messages import LogEntry

MAGIC = b"raftmft-journal\n"
VERSION = 2
ENTRY = 1
TRUNCATE = 2
HARD_STATE = 3
COMMIT = 4
BASE = 5
RESET = 6
MARK = b"RMFB"
_HEAD = struct.Struct("<16sIQI")
_BATCH = struct.Struct("<4sIQI")
_RECORD = struct.Struct("<BI")
_U64 = struct.Struct("<Q")
_COVERED = struct.Struct("<QIQ")
_CRC = struct.Struct("<I")
_PAIR = struct.Struct("<QQ")
ENTRY_HEAD = struct.Struct("<BIQQ")
_INDEX_RECORD = struct.Struct("<BIQ")
HEAD_SIZE = _HEAD.size
BATCH_SIZE = _BATCH.size
PAIR_SIZE = _PAIR.size
"""The size of the index and the term that begin the body of an entry or a base."""


class LogBase(NamedTuple):
    """The index and the term of the entry that a log follows, and the encoded configuration at that entry."""

    last_index: int
    last_term: int
    configuration: bytes


EMPTY_BASE = LogBase(0, 0, b"")


def new_salt() -> int:
    """Returns a random salt for a new segment."""
    return SystemRandom().getrandbits(64)


def head(salt: int) -> bytes:
    """Returns a segment's header."""
    start = _HEAD.pack(MAGIC, VERSION, salt, 0)[: -_CRC.size]
    return start + _CRC.pack(zlib.crc32(start))


def batch(salt: int, offset: int, records: bytes) -> bytes:
    """Returns `records` as a batch that is valid at `offset`."""
    return _BATCH.pack(MARK, len(records), offset, _crc(salt, len(records), offset, records)) + records


def base(index: int, term: int, configuration: bytes, *, reset: bool) -> bytes:
    """Returns the first record of a segment."""
    return ENTRY_HEAD.pack(RESET if reset else BASE, PAIR_SIZE + len(configuration), index, term) + configuration


def entry(command: bytes, index: int, term: int) -> bytes:
    """Returns the record for an entry."""
    return ENTRY_HEAD.pack(ENTRY, PAIR_SIZE + len(command), index, term) + command


def hard_state(term: int, vote: str) -> bytes:
    """Returns the record for a term and the vote in it."""
    body = _U64.pack(term) + vote.encode()
    return _RECORD.pack(HARD_STATE, len(body)) + body


def truncation(index: int) -> bytes:
    """Returns the record that discards the entries from `index` on."""
    return _INDEX_RECORD.pack(TRUNCATE, _U64.size, index)


def commit(index: int) -> bytes:
    """Returns the record for a commit index."""
    return _INDEX_RECORD.pack(COMMIT, _U64.size, index)


def _crc(salt: int, length: int, offset: int, records: bytes | memoryview) -> int:
    return zlib.crc32(records, zlib.crc32(_COVERED.pack(salt, length, offset)))


def read_head(path: str, data: bytes | memoryview) -> int:
    """Returns the salt from a segment's header. Raises PromisesLost if the header is damaged, and CorruptFile if it is
    intact but has another format version.
    """
    if len(data) < _HEAD.size or bytes(data[: len(MAGIC)]) != MAGIC:
        what = "is empty" if not data else "is not a raftmft journal"
        raise PromisesLost(f"{path} {what}")
    _, version, salt, crc = _HEAD.unpack_from(data)
    if crc != zlib.crc32(data[: _HEAD.size - _CRC.size]):
        raise PromisesLost(f"{path}: the header (byte 0) fails its checksum")
    if version != VERSION:
        raise CorruptFile(
            f"{path} has journal format {version}, but this version supports only format {VERSION}; "
            "nothing was changed. Run the release that wrote it"
        )
    return int(salt)


def batch_at(view: memoryview, salt: int, at: int, offset: int) -> memoryview | None:
    """Returns the records of the batch at `view[at]`, which is byte `offset` of its segment, or None if invalid."""
    start = at + _BATCH.size
    if start > len(view):
        return None
    mark, length, own, crc = _BATCH.unpack_from(view, at)
    if mark != MARK or own != offset or not 0 < length <= len(view) - start:
        return None
    records = view[start : start + length]
    return records if _crc(salt, length, offset, records) == crc else None


def skip_valid(view: memoryview, salt: int, offset: int, limit: int) -> int:
    """Returns the end of up to `limit` valid batches in a row. The scrub needs this to be faster than `batch_at`."""
    size = len(view)
    mark_size = len(MARK)
    salted = zlib.crc32(_U64.pack(salt))
    for _ in range(limit):
        if (start := offset + BATCH_SIZE) > size:
            break
        mark, length, own, crc = _BATCH.unpack_from(view, offset)
        if mark != MARK or own != offset or not 0 < length <= size - start:
            break
        length_and_offset = view[offset + mark_size : start - _CRC.size]
        if zlib.crc32(view[start : start + length], zlib.crc32(length_and_offset, salted)) != crc:
            break
        offset = start + length
    return offset


def later_batch(data: bytes, salt: int, offset: int) -> int | None:
    """Returns the offset of the first valid batch after `offset`, or None."""
    view = memoryview(data)
    later = data.find(MARK, offset + 1)
    while later >= 0:
        if batch_at(view, salt, later, later) is not None:
            return later
        later = data.find(MARK, later + 1)
    return None


def batches(data: bytes, salt: int, offset: int = HEAD_SIZE) -> Iterator[tuple[int, int, memoryview]]:
    """Yields (start, end, records) for each valid batch from `offset` on, and skips whatever is between them."""
    view = memoryview(data)
    while offset < len(data):
        if (records := batch_at(view, salt, offset, offset)) is None:
            offset = later_batch(data, salt, offset) or len(data)
        else:
            start = offset
            offset += BATCH_SIZE + len(records)
            yield start, offset, records


def unverified_salt(data: bytes) -> int:
    """Returns the salt field of a header that may be damaged. No batch is valid with a wrong salt."""
    if len(data) < HEAD_SIZE:
        return 0
    _, _, salt, _ = _HEAD.unpack_from(data)
    return int(salt)


def split(records: memoryview) -> Iterator[tuple[int, memoryview]]:
    """Yields (kind, body) for each record. Raises ValueError if one is truncated."""
    at = 0
    while at < len(records):
        if at + _RECORD.size > len(records):
            raise ValueError("a record is truncated")
        kind, length = _RECORD.unpack_from(records, at)
        at += _RECORD.size
        body = records[at : at + length]
        if len(body) < length:
            raise ValueError("a record is truncated")
        at += length
        yield kind, body


def number(body: memoryview) -> int:
    """Returns the number at the start of a record's body. Raises ValueError if the body is too short."""
    if len(body) < _U64.size:
        raise ValueError("a record is too short for its kind")
    return int(_U64.unpack_from(body)[0])


def pair(body: memoryview) -> tuple[int, int]:
    """Returns (index, term) from the start of a record's body. Raises ValueError if the body is too short."""
    if len(body) < PAIR_SIZE:
        raise ValueError("a record is too short for its kind")
    index, term = _PAIR.unpack_from(body)
    return index, term


def read_entry(body: memoryview) -> LogEntry:
    """Decodes the body of an entry. Raises ValueError."""
    index, term = pair(body)
    return bytes(body[PAIR_SIZE:]), index, term


def read_base(body: memoryview) -> LogBase:
    """Decodes the body of a base or a reset. Raises ValueError."""
    index, term = pair(body)
    return LogBase(index, term, bytes(body[PAIR_SIZE:]))


def read_hard_state(body: memoryview) -> tuple[int, str]:
    """Returns the term and the vote. Raises ValueError."""
    return number(body), str(body[_U64.size :], "utf-8")
