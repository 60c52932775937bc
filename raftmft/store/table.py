"""Maps chunk ids to locations: a buffer of recent changes on top of sorted runs on disk (DESIGN.md).

Every change goes through `_change`, which applies it and encodes it for the log. Applying reads nothing from the disk
and is deterministic, so replaying the log restores the table. checkpoints.py does all the writing.

A copy that is *given up* is garbage, and its fingerprint is remembered until its space is freed (reclaim.py). A copy
that is merely absent from the table is not garbage, because a worker's chunk is on disk before the node learns of it.
The table and the garbage change under one lock, so reloading a segment does not resurrect a discarded copy.

The last field of an entry is the *tagged length*: the length shifted left by one bit, plus 1 in a removal. Lookups and
changes run for each chunk, so they decode entries in place instead of calling helpers.
"""

from __future__ import annotations

import threading
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Collection, Iterator, Sequence
from itertools import chain, islice, pairwise

import msgpack

from raftmft.core.manifest import ID_SIZE
from raftmft.store import format, runs
from raftmft.store.errors import IndexDamaged
from raftmft.store.format import DIGEST_MASK, Location, LocationLike, SegmentEntry, digest_of, fingerprint
from raftmft.store.runs import ENTRY, PREFIXES, IndexRun
from raftmft.store.segment_table import SegmentTable

LOADED_AT_ONCE = 256
"""How many entries of a hint file are added before the lock is released."""
MAX_ARRIVALS = 1 << 18
# The kinds of change. Their numbers are stored in the log.
_ADD, _REMOVE, _BURY, _RECLAIMED, _DROP, _GONE, _SEAL, _CHECKED = range(8)

_Search = tuple[tuple[IndexRun, ...], bytes, bytes]
"""The runs that were searched, the chunk id, and the entries that were found."""
NO_SEARCH: _Search = ((), b"", b"")


class ChunkTable:
    """Maps chunk ids to all their known locations. Thread-safe.

    A lookup may read the disk, and raises IndexDamaged if that fails. Walks over the whole table are slow, and may or
    may not see concurrent changes. Hold `lock` to use `segments` or `changed`.
    """

    def __init__(self) -> None:
        self.lock = threading.RLock()
        self.on_added: Callable[[bytes, str, int, int], None] | None = None
        """Called by `add` and `move` with the chunk's id, segment, offset and length. It must not use the table."""
        self._pack = msgpack.Packer().pack
        self._clear()

    def _clear(self) -> None:
        self.segments = SegmentTable()
        self.changed: set[str] = set()
        """The segments whose copies have changed since space.py last emptied this set."""
        self.position = 0
        """The number of copies that were ever added. Moves do not count."""
        self.checked = 0
        """The position that was last passed to `mark_checked`."""
        self.garbage_count = self.live_bytes_before_cursor = 0
        self._cursor = ""
        self._buffer = runs.new_buffer()
        self._frozen = runs.new_buffer()
        """The previous buffer, while a checkpoint writes it."""
        self._runs: tuple[IndexRun, ...] = ()
        self._last_search = NO_SEARCH
        self._garbage: dict[str, array[int]] = {}
        self._arrivals = bytearray()
        self._unlogged = bytearray()
        self._count = self._live_bytes = self._buffered = 0

    # --- lookups ------------------------------------------------------------------------------------------------------
    def __len__(self) -> int:
        """Returns the number of locations. A chunk that was stored twice counts twice."""
        return self._count

    def __contains__(self, chunk_id: bytes) -> bool:
        return self.get(chunk_id) is not None

    def get(self, chunk_id: bytes) -> Location | None:
        """Returns the chunk's location that was added first, or None."""
        for location in self._copies(chunk_id):
            return location
        return None

    def get_many(self, ids: Sequence[bytes]) -> list[Location | None]:
        """Like `get` for each id, with fewer calls."""
        current = self._runs
        try:
            stored = [runs.search(current, chunk_id) for chunk_id in ids] if current else [b""] * len(ids)
        except IndexDamaged as error:
            self._fail(error)
            raise
        with self.lock:
            if current is not self._runs:
                return list(map(self.get, ids))
            found: list[Location | None] = []
            last_number = -1
            name = None
            for chunk_id, content in zip(ids, stored, strict=True):
                content += self._frozen[chunk_id[0]].get(chunk_id, b"") + self._buffer[chunk_id[0]].get(chunk_id, b"")
                if len(content) != ENTRY.size:
                    found.append(self.get(chunk_id) if content else None)
                    continue
                _, _, number, offset, tagged_length = ENTRY.unpack(content)
                if number != last_number:
                    last_number = number
                    name = self.segments.name_of(number)
                if name is None or tagged_length & 1:
                    found.append(None)
                else:
                    found.append(format.make_location((name, offset, tagged_length >> 1)))
            return found

    def all(self, chunk_id: bytes) -> list[Location]:
        """Returns all locations of the chunk, in the order in which they were added."""
        return list(self._copies(chunk_id))

    def is_named(self, chunk_id: bytes, location: LocationLike) -> bool:
        """Whether this is one of the chunk's locations."""
        return _key(location) in self._copies(chunk_id)

    def _copies(self, chunk_id: bytes) -> dict[Location, bytes]:
        """Returns the chunk's locations with their entries."""
        search = self._search(chunk_id) if self._runs else NO_SEARCH  # without the lock: it may wait for the disk
        with self.lock:
            content = self._frozen[chunk_id[0]].get(chunk_id, b"") + self._buffer[chunk_id[0]].get(chunk_id, b"")
            if self._runs:
                searched_runs, _, stored = search
                if searched_runs is not self._runs:  # a checkpoint or merge has ended meanwhile
                    _, _, stored = self._search(chunk_id)
                content += stored
            found = {}
            if content:
                entries = [content] if len(content) == ENTRY.size else runs.combined(content)
                for entry in entries:
                    _, _, number, offset, tagged_length = ENTRY.unpack(entry)
                    if not tagged_length & 1 and (name := self.segments.name_of(number)) is not None:
                        found[format.make_location((name, offset, tagged_length >> 1))] = entry
            return found

    def _search(self, chunk_id: bytes) -> _Search:
        """Searches the runs. The last result is kept, because a change usually follows a lookup of the same chunk."""
        search = self._last_search
        current = self._runs
        searched_runs, searched_id, _ = search
        if searched_runs is not current or searched_id != chunk_id:
            try:
                content = runs.search(current, chunk_id)
            except IndexDamaged as error:
                self._fail(error)
                raise
            search = (current, chunk_id, content)
            self._last_search = search
        return search

    # --- changes ------------------------------------------------------------------------------------------------------
    def add(self, chunk_id: bytes, location: LocationLike) -> bool:
        """Adds a location. Returns True if the chunk had none before. Raises StoreFull (see `require_space`)."""
        segment = location.segment
        offset = location.offset
        length = location.length
        if not (0 <= offset <= format.MAX_SEGMENT and 0 < length <= format.MAX_CHUNK and len(chunk_id) == ID_SIZE):
            raise ValueError(f"{location} is not a valid chunk location")
        self.require_space()
        with self.lock:
            known = self._copies(chunk_id)
            if (segment, offset, length) not in known:
                self._change(_ADD, segment, ((chunk_id, offset, length),))
                if self.on_added is not None:
                    self.on_added(chunk_id, segment, offset, length)
            return not known

    def add_new(self, segment: str, entries: Sequence[SegmentEntry]) -> None:
        """Adds locations that were just written, and so need no lookups. Call `require_space` before writing them."""
        with self.lock:
            self._change(_ADD, segment, entries)
            if self.on_added is not None:
                for chunk_id, offset, length in entries:
                    self.on_added(chunk_id, segment, offset, length)

    def load(self, segment: str, entries: bytes | bytearray | memoryview) -> None:
        """Adds the packed entries of a hint file that are neither indexed nor given up. They must be distinct.

        It blocks, and raises StoreFull. No lookups are needed while the table has exactly the preceding entries.
        """
        with self.lock:
            known = self.copy_count(segment) + len(self._garbage.get(segment, ()))
            digest = self.digest(segment)
        # From here on, `digest` covers the entries that precede `remaining`.
        remaining = format.unpack_entries(entries)
        if digest_of(islice(remaining, known)) != digest:
            remaining = format.unpack_entries(entries)
            digest = 0
        while some := list(islice(remaining, LOADED_AT_ONCE)):
            self.require_space(may_write=True)
            with self.lock:
                if self.digest(segment) == digest:
                    self._change(_ADD, segment, some)
                    digest = self.digest(segment)
                    continue
            digest = (digest + digest_of(some)) & DIGEST_MASK
            absent = [entry for entry in some if not self._has(segment, entry)]
            with self.lock:
                garbage = set(self._garbage.get(segment, ()) if absent else ())
                absent = [one for one in absent if fingerprint(*one) not in garbage and not self._has(segment, one)]
                if absent:
                    self._change(_ADD, segment, absent)

    def discard(self, chunk_id: bytes, location: LocationLike) -> bool:
        """Removes a location. Returns whether it was in the table."""
        with self.lock:
            entry = self._copies(chunk_id).get(_key(location))
            if entry is not None:
                self._change(_REMOVE, location.segment, entry)
            return entry is not None

    def give_up(self, chunk_id: bytes, location: LocationLike) -> bool:
        """Like `discard`, but also marks the location as garbage if it was in the table. Raises StoreFull."""
        self.require_space(frees_space=True)
        with self.lock:
            was_known = self.discard(chunk_id, location)
            if was_known:
                self._note_garbage(chunk_id, location)
            return was_known

    def bury(self, chunk_id: bytes, location: LocationLike) -> None:
        """Marks a location that was discarded as garbage, unless it has been added again."""
        with self.lock:
            if self.segments.row(location.segment) >= 0 and not self.is_named(chunk_id, location):
                self._note_garbage(chunk_id, location)

    def note_remains(self, segment: str) -> None:
        """Records that the segment may have data of chunks that its hint file does not list, until it is reclaimed."""
        self._change(_BURY, segment, 0, 0)  # no copy has this fingerprint, and it leaves the digest unchanged

    def move(self, chunk_id: bytes, old: LocationLike, new: LocationLike) -> bool:
        """Replaces `old` with `new` and marks `old` as garbage. If `old` is not in the table, marks `new` as garbage
        and returns False. Call `require_space` before writing the new copy.
        """
        with self.lock:
            entry = self._copies(chunk_id).get(_key(old))
            self._note_garbage(chunk_id, new if entry is None else old)
            if entry is None:
                return False
            _, position, _, _, _ = ENTRY.unpack(entry)
            self._change(_ADD, new.segment, ((chunk_id, new.offset, new.length),), position)
            self._change(_REMOVE, old.segment, entry)
            if self.on_added is not None:
                self.on_added(chunk_id, new.segment, new.offset, new.length)
            return True

    def reclaimed(self, segment: str, fingerprints: Collection[int]) -> None:
        """Forgets garbage that was removed from the segment and its hint file."""
        if fingerprints:
            self._change(_RECLAIMED, segment, list(fingerprints))

    def drop(self, segment: str) -> int:
        """Removes all locations in the segment and returns their number. Its garbage is kept."""
        with self.lock:
            if dropped := self.copy_count(segment):
                self._change(_DROP, segment)
            return dropped

    def gone(self, segment: str) -> None:
        """Forgets everything about a segment that was deleted."""
        self._change(_GONE, segment)

    def require_space(self, *, frees_space: bool = False, may_write: bool = False) -> None:
        """Raises StoreFull if too many changes are waiting to be written. A table in memory has no limit."""

    def _fail(self, error: IndexDamaged) -> None:
        """Called when a run turns out to be damaged."""

    def _set_seal(self, segment: str, seal: int) -> None:
        self._change(_SEAL, segment, seal)

    def _note_garbage(self, chunk_id: bytes, location: LocationLike) -> None:
        self._change(_BURY, location.segment, fingerprint(chunk_id, location.offset, location.length), location.length)

    def _has(self, segment: str, entry: SegmentEntry) -> bool:
        chunk_id, offset, length = entry
        return (segment, offset, length) in self._copies(chunk_id)

    # --- segments -----------------------------------------------------------------------------------------------------
    def garbage(self, segment: str) -> set[int]:
        """Returns the fingerprints of the segment's copies that were given up and are not reclaimed yet."""
        with self.lock:
            return set(self._garbage.get(segment, ()))

    def has_much_garbage(self, segment: str) -> bool:
        """Whether at least as many of its copies are garbage as in the average segment that has any."""
        return len(self._garbage.get(segment, ())) * len(self._garbage) >= self.garbage_count

    def garbage_bytes(self, segment: str) -> int:
        """Returns the size of the records in `garbage`, including their headers."""
        return self._value(self.segments.garbage_bytes, segment)

    def live_bytes(self, segment: str | None = None) -> int:
        """Returns the size of the indexed records, including their headers, in one segment or in all."""
        return self._live_bytes if segment is None else self._value(self.segments.live_bytes, segment)

    def set_cursor(self, segment: str) -> None:
        """Makes `live_bytes_before_cursor` follow the segments whose names sort before this one."""
        with self.lock:
            if segment < self._cursor:
                self._cursor = ""
                self.live_bytes_before_cursor = 0
            passed = slice(bisect_left(self.segments.names, self._cursor), bisect_left(self.segments.names, segment))
            self.live_bytes_before_cursor += sum(self.segments.live_bytes[passed])
            self._cursor = segment

    def copy_count(self, segment: str) -> int:
        return self._value(self.segments.copies, segment)

    def digest(self, segment: str) -> int:
        """Returns the sum of the fingerprints of the segment's indexed copies and its garbage."""
        return self._value(self.segments.digest, segment)

    def segment_after(self, segment: str) -> str | None:
        """Returns the next segment in the order of names, or None."""
        with self.lock:
            row = bisect_right(self.segments.names, segment)
            return self.segments.names[row] if row < len(self.segments.names) else None

    def _value(self, column: array[int], segment: str) -> int:
        with self.lock:
            row = self.segments.row(segment)
            return 0 if row < 0 else column[row]

    # --- arrivals -----------------------------------------------------------------------------------------------------
    def stored_since(self, position: int, limit: int) -> tuple[list[bytes], int] | None:
        """Returns the ids of up to `limit` copies that were added from `position` on, and the position after them.

        Returns None if they are no longer known. Only `checked` is a valid position after a restart.
        """
        with self.lock:
            start = len(self._arrivals) - (self.position - position) * ID_SIZE
            if not 0 <= start <= len(self._arrivals):
                return None
            content = bytes(self._arrivals[start : start + limit * ID_SIZE])
        ids = [content[at : at + ID_SIZE] for at in range(0, len(content), ID_SIZE)]
        return ids, position + len(ids)

    def mark_checked(self, position: int) -> None:
        """Forgets the arrivals before `position`. A crash that undoes an earlier change also undoes this one."""
        assert position <= self.position
        if position > self.checked:
            self._change(_CHECKED, position)

    # --- walks --------------------------------------------------------------------------------------------------------
    def ids(self, start: int = 0) -> Iterator[bytes]:
        """Yields each chunk id once, in order, beginning with the first byte `start` and wrapping around."""
        low = (start % runs.SHARDS) << runs.FIRST_BYTE_SHIFT
        return chain(self._ids(low, PREFIXES), self._ids(0, low))

    def ids_after(self, after: bytes, limit: int) -> list[bytes]:
        """Returns the first `limit` chunk ids that are greater than `after`, in order."""
        return list(islice(filter(after.__lt__, self._ids(runs.prefix_of(after), PREFIXES)), limit))

    def repeated(self) -> Iterator[bytes]:
        """Yields the ids that have several locations, in order."""
        for entries in self._pages(0, PREFIXES):
            ids = [entry[:ID_SIZE] for entry in entries]
            yield from dict.fromkeys(first for first, second in pairwise(ids) if first == second)

    def entries_in(self, segment: str) -> list[SegmentEntry]:
        """Returns the segment's indexed copies, sorted by offset. Reads the whole table."""
        number = self._value(self.segments.number, segment).to_bytes(4, "big")
        found = [
            ENTRY.unpack(entry)
            for entries in self._pages(0, PREFIXES)
            for entry in entries
            if entry[runs.SEGMENT_NUMBER] == number
        ]
        copies = [(chunk_id, offset, tagged_length >> 1) for chunk_id, _, _, offset, tagged_length in found]
        return sorted(copies, key=format.offset_of)

    def _ids(self, low: int, end: int) -> Iterator[bytes]:
        for entries in self._pages(low, end):
            yield from dict.fromkeys([entry[:ID_SIZE] for entry in entries])

    def _pages(self, low: int, end: int) -> Iterator[list[bytes]]:
        while low < end:
            with self.lock:
                current = self._runs
                retired = self.segments.retired
                high = min(end, runs.page_end(current, low, self._buffered))
                buffered = runs.buffered_in(self._frozen, low, high) + runs.buffered_in(self._buffer, low, high)
            try:
                entries = runs.page(current, buffered, low, high)
            except IndexDamaged as error:
                self._fail(error)
                raise
            valid = self._in_known_segments(entries)
            # A segment that was deleted meanwhile may have had chunks that are now elsewhere.
            if len(valid) == len(entries) or retired == self.segments.retired:
                low = high
                yield valid

    def _in_known_segments(self, entries: list[bytes]) -> list[bytes]:
        numbers = {entry[runs.SEGMENT_NUMBER] for entry in entries}
        with self.lock:
            retired = {number for number in numbers if self.segments.name_of(int.from_bytes(number, "big")) is None}
        return [entry for entry in entries if entry[runs.SEGMENT_NUMBER] not in retired] if retired else entries

    # --- applying changes, live and from the log ----------------------------------------------------------------------
    def _change(self, kind: int, *arguments: object) -> None:
        with self.lock:
            self._unlogged += self._pack((kind, *arguments))
            self._APPLY[kind](self, *arguments)

    def _apply_add(self, segment: str, entries: Sequence[SegmentEntry], moved_position: int | None = None) -> None:
        segments = self.segments
        size = 0
        digest = 0
        row = segments.row(segment, create=True)
        for chunk_id, offset, length in entries:
            position = moved_position
            if position is None:
                position = self.position
                self.position += 1
                self._arrivals += chunk_id
            shard = self._buffer[chunk_id[0]]
            shard[chunk_id] = shard.get(chunk_id, b"") + ENTRY.pack(
                chunk_id, position, segments.number[row], offset, length << 1
            )
            size += format.record_size(length)
            digest += fingerprint(chunk_id, offset, length)
        if len(self._arrivals) > MAX_ARRIVALS * ID_SIZE:
            self._arrivals.clear()
        self._buffered += len(entries)
        self._account(row, copies=len(entries), size=size, digest=digest)

    def _apply_remove(self, segment: str, entry: bytes) -> None:
        chunk_id, _, _, offset, tagged_length = ENTRY.unpack(entry)
        length = tagged_length >> 1
        shard = self._buffer[chunk_id[0]]
        shard[chunk_id] = shard.get(chunk_id, b"") + runs.removal_of(entry)
        self._buffered += 1
        row = self.segments.row(segment)
        self._account(row, copies=-1, size=-format.record_size(length), digest=-fingerprint(chunk_id, offset, length))

    def _apply_bury(self, segment: str, garbage: int, length: int) -> None:
        row = self.segments.row(segment, create=True)
        self._garbage.setdefault(segment, array("Q")).append(garbage)
        self.garbage_count += 1
        self.segments.garbage_bytes[row] += format.record_size(length)
        self._account(row, digest=garbage)

    def _apply_reclaimed(self, segment: str, fingerprints: Sequence[int]) -> None:
        row = self.segments.row(segment, create=True)
        before = self._garbage.pop(segment, array("Q"))
        if left := array("Q", set(before).difference(fingerprints)):
            self._garbage[segment] = left
        else:
            self.segments.garbage_bytes[row] = 0
        self.garbage_count += len(left) - len(before)
        self._account(row, digest=sum(left) - sum(before))

    def _apply_drop(self, segment: str) -> None:
        segments = self.segments
        row = segments.row(segment, create=True)
        live_digest = segments.digest[row] - sum(self._garbage.get(segment, ()))
        self._account(row, copies=-segments.copies[row], size=-segments.live_bytes[row], digest=-live_digest)
        segments.renumber(row)

    def _apply_gone(self, segment: str) -> None:
        self.garbage_count -= len(self._garbage.pop(segment, ()))
        self._apply_drop(segment)
        self.segments.remove(self.segments.row(segment))

    def _apply_seal(self, segment: str, seal: int) -> None:
        self.segments.seal[self.segments.row(segment, create=True)] = seal

    def _apply_checked(self, position: int) -> None:
        self.checked = position
        del self._arrivals[: max(0, len(self._arrivals) - (self.position - position) * ID_SIZE)]

    def _account(self, row: int, *, copies: int = 0, size: int = 0, digest: int) -> None:
        """Adds these differences to the segment's row and to the totals."""
        segments = self.segments
        segments.copies[row] += copies
        segments.live_bytes[row] += size
        segments.digest[row] = (segments.digest[row] + digest) & DIGEST_MASK
        self._count += copies
        self._live_bytes += size
        if segments.names[row] < self._cursor:
            self.live_bytes_before_cursor += size
        self.changed.add(segments.names[row])

    _APPLY: dict[int, Callable[..., None]] = {
        _ADD: _apply_add,
        _REMOVE: _apply_remove,
        _BURY: _apply_bury,
        _RECLAIMED: _apply_reclaimed,
        _DROP: _apply_drop,
        _GONE: _apply_gone,
        _SEAL: _apply_seal,
        _CHECKED: _apply_checked,
    }


def _key(place: LocationLike) -> Location:
    return format.make_location((place.segment, place.offset, place.length))
