"""A bounded cache of chunk locations in shared memory, from which workers find chunks without asking their node.

The node adds each chunk that it stores, and a worker adds the locations that the node sends it. There are no locks.
Instead, each entry has a CRC over the chunk's id and its whole location, so an entry that was read while it was being
written, or whose segment name has been overwritten, counts as missing. A location that is returned was therefore once
in the node's index. It may be outdated, which the reader notices when it verifies the chunk.

    names     MAX_NAMES x 96 B: a segment name, padded with zeros, at the position given by the name's CRC
    buckets   BUCKETS x 8 entries: 6 B of the id | u32 offset | u32 length | u16 position of the name | u32 CRC
"""

from __future__ import annotations

import mmap
import struct
from zlib import crc32

from raftmft.store.format import Location, make_location

BUCKETS = 1 << 15
WAYS = 8
MAX_NAMES = 4096
CAPACITY = BUCKETS * WAYS
_NAME = struct.Struct("96s")
_KEY = slice(2, 8)
_PLACE = struct.Struct(">6sIIH")
_CRC = struct.Struct(">I")
_ENTRY = struct.Struct(_PLACE.format + "I")
_FREE = bytes(_ENTRY.size)
_NAMES_BYTES = MAX_NAMES * _NAME.size
_BUCKET_BYTES = WAYS * _ENTRY.size
SIZE_BYTES = _NAMES_BYTES + BUCKETS * _BUCKET_BYTES


class SharedPlaces:
    """The cache in a file of SIZE_BYTES, which starts as zeros. Any thread of any process may call any method."""

    def __init__(self, fd: int) -> None:
        """Maps the file. The caller may close `fd` afterward. Raises OSError, or ValueError if it is too short."""
        self._memory = mmap.mmap(fd, SIZE_BYTES)

    def get(self, chunk_id: bytes) -> Location | None:
        """Returns a location that the chunk has or has had, or None."""
        memory = self._memory
        start = _bucket(chunk_id)
        bucket = memory[start : start + _BUCKET_BYTES]
        at = bucket.find(chunk_id[_KEY])
        if at < 0 or at % _ENTRY.size:
            return None
        entry = bucket[at : at + _ENTRY.size]
        _, offset, length, number, crc = _ENTRY.unpack(entry)
        name = _NAME.unpack_from(memory, number % MAX_NAMES * _NAME.size)[0].rstrip(b"\0")
        if crc != crc32(chunk_id + name + entry[: _PLACE.size]):
            return None
        return make_location((name.decode("ascii", "replace"), offset, length))

    def put(self, chunk_id: bytes, segment: str, offset: int, length: int) -> None:
        """Records the chunk's location. If its bucket is full, this replaces another chunk."""
        memory = self._memory
        start = _bucket(chunk_id)
        name = segment.encode()
        key = chunk_id[_KEY]
        number = crc32(name) % MAX_NAMES
        memory[number * _NAME.size : (number + 1) * _NAME.size] = _NAME.pack(name)
        place = _PLACE.pack(key, offset, length, number)
        crc = crc32(chunk_id + name + place)
        bucket = memory[start : start + _BUCKET_BYTES]
        at = bucket.find(key)
        if at < 0:
            at = bucket.rfind(_FREE)
        way = crc % WAYS if at < 0 else at // _ENTRY.size
        at = start + way * _ENTRY.size
        memory[at : at + _ENTRY.size] = place + _CRC.pack(crc)

    def discard(self, chunk_id: bytes) -> None:
        """Forgets the chunk's location."""
        start = _bucket(chunk_id)
        at = self._memory[start : start + _BUCKET_BYTES].find(chunk_id[_KEY])
        if at >= 0 and not at % _ENTRY.size:
            self._memory[start + at : start + at + _ENTRY.size] = _FREE


def _bucket(chunk_id: bytes) -> int:
    return _NAMES_BYTES + (chunk_id[0] << 8 | chunk_id[1]) % BUCKETS * _BUCKET_BYTES
