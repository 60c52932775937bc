"""Maps chunk ids to locations in less than 64 bytes per chunk, where a dict would need over 200.

Chunk ids are uniformly distributed, so their first 14 bits serve as a hash into 16,384 buckets. Each bucket is one
bytearray of packed 41-byte entries (31 B rest of the id | u32 offset | u24 length | u24 segment number), which is
searched with `bytearray.find`. With a million chunks, a bucket has 61 entries and a lookup takes about a microsecond.
With ten million, it takes 3 to 6. Each bucket grows on its own, by an eighth, so the table is never copied as a whole.
The empty table takes 1.5 MiB. A chunk takes 54 to 60 bytes at a million chunks, and 53 to 55 at ten million.

With more buckets, each would be smaller than 512 bytes at a million chunks and would use Python's small-object
allocator. The memory left behind as they grow would raise the cost from 50 to 71 bytes per chunk.

Entries from hint files are loaded in two steps, because scattering a million entries over 16,384 growing buckets misses
every CPU cache. They first go to one of 256 heaps, by the first byte of the id. The first lookup in a heap distributes
it to its 64 buckets. Both steps loop in C (`_scatter`) and take a third of a microsecond per entry. MAX_HEAPED limits
the work that is left for one lookup.

A copy that is *given up* is garbage, and its location is remembered until its space is freed (reclaim.py). A location
that is merely absent from the table is not garbage, because a worker's chunk is on disk before the node learns of it.
The table and the garbage list change under one lock, so reloading a segment does not resurrect a discarded copy.
"""

from __future__ import annotations

import struct
import threading
from array import array
from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator
from itertools import chain, repeat
from operator import add, iadd, itemgetter

from raftmft.core.manifest import ID_SIZE
from raftmft.store import format
from raftmft.store.format import Location, Place

_HEAPS, _SHARED = 256, 4
"""Ids whose second bytes differ only in the last two bits share a bucket."""
_KEY, _PLACE = ID_SIZE - 1, 10
_ENTRY = _KEY + _PLACE
_AT_ONCE = 100
"""How many entries are unpacked into one tuple. A tuple per entry would cost as much as the entry itself."""
_HINT_ENTRY, _HINT_ENTRIES = struct.Struct(f"x{_KEY + 7}s"), struct.Struct(f"x{_KEY + 7}s" * _AT_ONCE)
_TABLE_ENTRY, _TABLE_ENTRIES = struct.Struct(f"{_ENTRY}s"), struct.Struct(f"{_ENTRY}s" * _AT_ONCE)
_PACK_PLACE = struct.Struct(">IIH").pack
MAX_SEGMENTS = 1 << 24
MAX_HEAPED = 1 << 20
"""How many entries loading may leave on the heaps. With 4096 per heap, a lookup takes at most about 2 ms."""


class ChunkTable:
    """Maps chunk ids to all their known locations. Thread-safe. `load` and walks over the whole table are slow."""

    def __init__(self) -> None:
        self._buckets = [[bucket for _ in range(256 // _SHARED) for bucket in [bytearray()] * _SHARED]
                         for _ in range(_HEAPS)]
        self._heaps = [bytearray() for _ in range(_HEAPS)]
        self._heaped = 0
        self._names: list[str] = []
        self._numbers: dict[str, int] = {}
        self._live: list[int] = []
        self._given_up: dict[str, array[int]] = {}
        self._garbage_bytes: dict[str, int] = {}
        self._count = 0
        self._lock = threading.Lock()
        self.on_added: Callable[[bytes, str, int, int], None] | None = None
        """Called by `add` and `move` with the chunk's id, segment, offset and length. It must not use the table."""

    def __len__(self) -> int:
        """Returns the number of locations. A chunk that was stored twice counts twice."""
        return self._count

    def __contains__(self, chunk_id: bytes) -> bool:
        return self.get(chunk_id) is not None

    def get(self, chunk_id: bytes) -> Location | None:
        """Returns the chunk's location that was added first, or None."""
        with self._lock:
            bucket, key = self._bucket(chunk_id), chunk_id[1:]
            at = _find(bucket, key)
            return None if at < 0 else self._location(bucket, at)

    def all(self, chunk_id: bytes) -> list[Location]:
        """Returns all locations of the chunk, starting with the one that `get` returns."""
        with self._lock:
            bucket, key = self._bucket(chunk_id), chunk_id[1:]
            found, at = [], _find(bucket, key)
            while at >= 0:
                found.append(self._location(bucket, at))
                at = _find(bucket, key, at + _ENTRY)
            return found

    def is_named(self, chunk_id: bytes, location: Place) -> bool:
        """Whether this is one of the chunk's locations."""
        with self._lock:
            return location.segment in self._numbers and _find(
                self._bucket(chunk_id), chunk_id[1:] + self._place(location)) >= 0

    def add(self, chunk_id: bytes, location: Place) -> bool:
        """Adds a location. Returns True if the chunk had none before."""
        key = chunk_id[1:]
        with self._lock:
            entry = key + self._place(location)
            bucket = self._bucket(chunk_id)
            at = bucket.find(key)
            if at >= 0:  # rare, so the call of _find is usually avoided
                at = _find(bucket, key, at)
                if at >= 0 and _find(bucket, entry, at) >= 0:
                    return False
            bucket += entry
            self._count += 1
            self._live[self._numbers[location.segment]] += format.record_size(location.length)
            if self.on_added is not None:
                self.on_added(chunk_id, location.segment, location.offset, location.length)
            return at < 0

    def discard(self, chunk_id: bytes, location: Place) -> bool:
        """Removes a location. Returns whether it was in the table."""
        with self._lock:
            return self._discard(chunk_id, location)

    def give_up(self, chunk_id: bytes, location: Place) -> bool:
        """Like `discard`, but also marks the location as garbage if it was in the table."""
        with self._lock:
            was_known = self._discard(chunk_id, location)
            if was_known:
                self._note_garbage(location)
            return was_known

    def bury(self, location: Place) -> None:
        """Marks a location that was already removed from the table as garbage."""
        with self._lock:
            self._note_garbage(location)

    def move(self, chunk_id: bytes, old: Place, new: Place) -> bool:
        """Replaces `old` with `new` and marks `old` as garbage. If `old` is not in the table, marks `new` as garbage
        and returns False.
        """
        with self._lock:
            bucket, key, place = self._bucket(chunk_id), chunk_id[1:], self._place(new)
            at = _find(bucket, key + self._place(old))
            self._note_garbage(new if at < 0 else old)
            if at < 0:
                return False
            bucket[at + _KEY:at + _ENTRY] = place
            self._live[self._numbers[old.segment]] -= format.record_size(old.length)
            self._live[self._numbers[new.segment]] += format.record_size(new.length)
            if self.on_added is not None:
                self.on_added(chunk_id, new.segment, new.offset, new.length)
            return True

    def garbage(self, segment: str) -> array[int]:
        """Returns the offsets of the segment's copies that were given up and are not reclaimed yet."""
        with self._lock:
            return self._given_up.get(segment, array("I"))[:]

    def reclaimed(self, segment: str, count: int) -> None:
        """Records that the first `count` entries of `garbage` were removed from the segment and its hint file."""
        with self._lock:
            left = self._given_up.get(segment, array("I"))[count:]
            if left:
                self._given_up[segment] = left
            else:
                self._given_up.pop(segment, None)
                self._garbage_bytes.pop(segment, None)

    def garbage_bytes(self, segment: str) -> int:
        """Returns the size of the records in `garbage`, including their headers."""
        return self._garbage_bytes.get(segment, 0)

    def live_bytes(self, segment: str | None = None) -> int:
        """Returns the size of the indexed records, including their headers, in one segment or in all."""
        if segment is None:
            return sum(self._live)
        number = self._numbers.get(segment)
        return 0 if number is None else self._live[number]

    def segments(self, start: int = 0) -> list[str]:
        """Returns the names of all segments that were ever added, in that order, from position `start`."""
        return self._names[start:]

    def load(self, segment: str, entries: bytes | bytearray | memoryview) -> None:
        """Adds the packed entries of a hint file (format.py), except those that were given up. The entries must be
        distinct. Each takes about half a microsecond.
        """
        with self._lock:
            known = segment in self._numbers
            numbered = self._number(segment)
            number = numbered.to_bytes(3, "big")
            firsts, rests = bytes(entries[::format.HINT_ENTRY]), _unpack(entries, _HINT_ENTRY, _HINT_ENTRIES)
            if not known:
                _scatter(map(add, rests, repeat(number)), firsts, self._heaps)
                self._count += len(firsts)
                self._heaped += len(firsts)
                self._live[numbered] += format.record_sizes(entries)
            else:
                garbage = set(self._given_up.get(segment, ()))
                for first, rest in zip(firsts, rests, strict=True):
                    bucket = self._bucket((first, rest[0]))
                    if int.from_bytes(rest[_KEY:_KEY + 4], "big") not in garbage and _find(bucket, rest + number) < 0:
                        bucket += rest + number
                        self._count += 1
                        self._live[numbered] += format.record_size(int.from_bytes(rest[_KEY + 4:], "big"))
            is_over = self._heaped > MAX_HEAPED
            if is_over:
                self._heaped = 0
        if is_over:
            for first in range(_HEAPS):
                with self._lock:  # lock each heap separately, so that a concurrent lookup waits for at most one
                    self._spread(first)

    def drop(self, segment: str) -> int:
        """Removes all locations in the segment and returns their number. Scans the whole table, bucket by bucket."""
        number = self._numbers.get(segment)
        if number is None:
            return 0
        suffix, dropped = number.to_bytes(3, "big"), 0
        for _, bucket in self._all_buckets():
            if bucket.find(suffix) < 0:
                continue
            with self._lock:
                for at in range(len(bucket) - _ENTRY, -1, -_ENTRY):
                    if bucket[at + _ENTRY - 3:at + _ENTRY] == suffix:
                        length = int.from_bytes(bucket[at + _KEY + 4:at + _KEY + 7], "big")
                        self._live[number] -= format.record_size(length)
                        del bucket[at:at + _ENTRY]
                        dropped += 1
                        self._count -= 1
        return dropped

    def segment_names(self) -> list[str]:
        """Returns the segments that contain at least one indexed copy."""
        with self._lock:
            return [name for name, live in zip(self._names, self._live, strict=True) if live]

    def copies_in(self, segment: str) -> Iterator[tuple[bytes, Location]]:
        """Yields (chunk id, location) for the segment, sorted by offset. Scans the whole table, bucket by bucket."""
        number = self._numbers.get(segment)
        if number is None:
            return
        suffix, found = number.to_bytes(3, "big"), list[bytes]()
        for head, bucket in self._all_buckets():
            if bucket.find(suffix) < 0:
                continue
            with self._lock:
                content = bytes(bucket)
            found += [content[at + _KEY:at + _ENTRY] + head + content[at:at + _KEY]
                      for at in range(0, len(content), _ENTRY) if content[at + _ENTRY - 3:at + _ENTRY] == suffix]
        found.sort()
        for entry in found:
            place = int.from_bytes(entry[:_PLACE], "big")
            yield entry[_PLACE:], Location(segment, place >> 48, place >> 24 & 0xFFFFFF)

    def ids(self, start: int = 0) -> Iterator[bytes]:
        """Yields each chunk id once, ordered by its first byte, beginning with `start` and wrapping around. Concurrent
        changes may or may not be seen.
        """
        for head, bucket in self._all_buckets(start % _HEAPS):
            with self._lock:
                content = bytes(bucket)
            yield from {head + content[at:at + _KEY] for at in range(0, len(content), _ENTRY)}

    def _discard(self, chunk_id: bytes, location: Place) -> bool:
        """Like `discard`. The caller must have the lock."""
        number = self._numbers.get(location.segment)
        if number is None:
            return False
        bucket, key = self._bucket(chunk_id), chunk_id[1:]
        at = _find(bucket, key + self._place(location))
        if at < 0:
            return False
        del bucket[at:at + _ENTRY]
        self._count -= 1
        self._live[number] -= format.record_size(location.length)
        return True

    def _note_garbage(self, location: Place) -> None:
        """Marks the location as garbage. The caller must have the lock."""
        segment = location.segment
        self._given_up.setdefault(segment, array("I")).append(location.offset)
        self._garbage_bytes[segment] = self._garbage_bytes.get(segment, 0) + format.record_size(location.length)

    def repeated(self) -> Iterator[bytes]:
        """Yields the ids that have several locations, ordered by first byte. Concurrent changes may be missed."""
        for head, bucket in self._all_buckets():
            if len(bucket) < 2 * _ENTRY:
                continue
            with self._lock:
                content = bytes(bucket)
            keys = [content[at:at + _KEY] for at in range(0, len(content), _ENTRY)]
            if len(set(keys)) < len(keys):
                yield from (head + key for key, count in Counter(keys).items() if count > 1)

    def _bucket(self, chunk_id: bytes | tuple[int, int]) -> bytearray:
        """Returns the bucket for the chunk's entries. The caller must have the lock."""
        first = chunk_id[0]
        if self._heaps[first]:
            self._spread(first)
        return self._buckets[first][chunk_id[1]]

    def _all_buckets(self, start: int = 0) -> Iterator[tuple[bytes, bytearray]]:
        """Yields the first byte of the ids, and the bucket, for each bucket that is not empty."""
        for first in chain(range(start, _HEAPS), range(start)):
            with self._lock:
                if self._heaps[first]:
                    self._spread(first)
            yield from zip(repeat(bytes((first,))), filter(None, self._buckets[first][::_SHARED]))

    def _spread(self, first: int) -> None:
        """Distributes a heap's entries to their buckets. The caller must have the lock."""
        heap, self._heaps[first] = self._heaps[first], bytearray()
        _scatter(_unpack(heap, _TABLE_ENTRY, _TABLE_ENTRIES), heap[::_ENTRY], self._buckets[first])

    def _number(self, segment: str) -> int:
        number = self._numbers.get(segment)
        if number is None:
            number = len(self._names)
            if number >= MAX_SEGMENTS:
                raise OverflowError("too many segments for the index")
            self._numbers[segment] = number
            self._names.append(segment)
            self._live.append(0)
        return number

    def _place(self, location: Place) -> bytes:
        segment, offset, length = location.segment, location.offset, location.length
        if not (0 <= offset <= format.MAX_SEGMENT and 0 < length <= format.MAX_CHUNK):
            raise ValueError(f"{location} is not a valid chunk location")
        number = self._numbers.get(segment)
        if number is None:
            number = self._number(segment)
        return _PACK_PLACE(offset, length << 8 | number >> 16, number & 0xFFFF)

    def _location(self, bucket: bytearray, at: int) -> Location:
        place = int.from_bytes(bucket[at + _KEY:at + _ENTRY], "big")
        return format.make_location((self._names[place & 0xFFFFFF], place >> 48, place >> 24 & 0xFFFFFF))


def _find(bucket: bytearray, key: bytes, start: int = 0) -> int:
    """Returns the offset of an entry that begins with `key`, or -1. Matches that span two entries are ignored."""
    at = bucket.find(key, start)
    while at >= 0 and at % _ENTRY:
        at = bucket.find(key, at + 1)
    return at


def _unpack(packed: bytes | bytearray | memoryview, one: struct.Struct, many: struct.Struct) -> Iterator[bytes]:
    """Returns an iterator over the entries. `many` is the format `one`, repeated."""
    view = memoryview(packed)
    cut = len(view) - len(view) % many.size
    return chain(chain.from_iterable(many.iter_unpack(view[:cut])), chain.from_iterable(one.iter_unpack(view[cut:])))


def _scatter(entries: Iterable[bytes], numbers: bytes | bytearray, into: list[bytearray]) -> None:
    """Appends each entry to the element of `into` that its number selects, without a Python loop."""
    if len(numbers) > 1:
        deque(map(iadd, itemgetter(*numbers)(into), entries), maxlen=0)
    elif numbers:  # for a single index, itemgetter does not return a tuple
        into[numbers[0]] += next(iter(entries))
