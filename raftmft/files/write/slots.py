"""Maps each 1 MiB slot of a file that is being written to its chunk, as changes on top of a base manifest.

Ids are kept in pages, so that the memory for a sparse file depends on what was written and not on its length (32 KiB
for each GiB touched). A slot without a chunk is a hole and reads as zeros. Only the last slot of a manifest may be
short, so a slot that was stored short is listed in `short` until it is stored in full. If further pieces
(pieces.py) follow its chunk, it is also listed in `pieces`, and must be stored again before it can be published.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from raftmft.core.manifest import (
    CHUNK_SIZE,
    ID_SIZE,
    IDS_PER_INDEX,
    IN_PIECES,
    INLINE_IDS,
    MAX_FILE_SIZE,
    Manifest,
    chunk_count,
    index_count,
    indexed,
)
from raftmft.core.outcome import FILE_TOO_LARGE
from raftmft.errors import SizeExceeded
from raftmft.files.read.content import Content
from raftmft.files.write.pieces import Pieces, next_start

PAGE_SLOTS = 1024
NO_CHUNK = bytes(ID_SIZE)
UNCHANGED = 1 << 62
_PAGES_PER_GROUP = IDS_PER_INDEX // PAGE_SLOTS

_ZEROS = bytes(CHUNK_SIZE)

Store = Callable[[bytes], Awaitable[bytes]]


class SlotTable:
    """The chunk ids of an upload's slots. `base` is the content that the upload continues from."""

    def __init__(self, base: Content) -> None:
        self.rebase(base)

    def rebase(self, base: Content) -> None:
        """Discards all changes and continues from another base."""
        self._base = base
        self._pages: dict[int, bytearray] = {}
        self._group_ids: dict[int, tuple[int, bytes]] = {}  # where the index chunk ends, and its id
        self._base_slots = chunk_count(base.manifest.size)
        self.lowest_change = UNCHANGED
        self.short: dict[int, int] = {}
        tail = base.manifest.size % CHUNK_SIZE
        if tail:
            self.short[self._base_slots - 1] = tail
        self.pieces: dict[int, Pieces] = {}
        self._had_pieces = base.manifest.depth == IN_PIECES
        if self._had_pieces and (later := base.manifest.later_piece_ids()):
            self.pieces[self._base_slots - 1] = Pieces(later, [])

    def set(self, slot: int, chunk_id: bytes, length: int) -> None:
        """Sets the slot's content to this chunk of `length` bytes."""
        page, position = divmod(slot, PAGE_SLOTS)
        ids = self._pages.get(page)
        if ids is None:
            ids = self._pages[page] = bytearray(PAGE_SLOTS * ID_SIZE)
        ids[position * ID_SIZE : (position + 1) * ID_SIZE] = chunk_id
        if length == CHUNK_SIZE:
            self.short.pop(slot, None)
        else:
            self.short[slot] = length
        if slot in self.pieces:
            del self.pieces[slot]
        self._touched(slot)

    def next_piece_start(self, slot: int, unchanged: int, length: int) -> int:
        """Returns from where to store a slot of `length` bytes, of which the first `unchanged` are stored already."""
        if unchanged != self.length_of(slot):
            return 0
        return next_start(self.pieces[slot].starts if slot in self.pieces else (), unchanged, length)

    def add_piece(self, slot: int, chunk_id: bytes, start: int, length: int) -> None:
        """Sets the slot's bytes from `start`, a result of `next_piece_start`, up to `length` to this piece."""
        self.pieces[slot] = self.pieces.get(slot, Pieces([], [])).followed_by(chunk_id, start)
        self.short[slot] = length
        self._had_pieces = True
        self._touched(slot)

    def forget_index_but(self, kept: list[bytes]) -> None:
        """Forgets the index chunks that were stored earlier, except those in `kept`."""
        self._group_ids = {group: known for group, known in self._group_ids.items() if known[1] in kept}

    def is_stored(self, slot: int) -> bool:
        """Returns whether the slot has a chunk, as opposed to being a hole."""
        return slot < self._base_slots or self._own(slot) is not None

    def length_of(self, slot: int) -> int:
        """Returns how many bytes are stored for the slot."""
        return self.short.get(slot, CHUNK_SIZE) if self.is_stored(slot) else 0

    async def stored(self, slot: int) -> tuple[bytes, int]:
        """Returns the id of the slot's chunk or first piece and the slot's length, or (b"", 0) for a hole.

        Raises RaftmftError if the base cannot be read.
        """
        chunk_id = self._own(slot)
        if chunk_id is None and slot < self._base_slots:
            chunk_id = await self._base.id_of(slot)
            chunk_id = self._own(slot) or chunk_id  # it may have been stored meanwhile
        length = self.length_of(slot)
        return (chunk_id, length) if chunk_id and length else (b"", 0)

    def cut(self, slots: int) -> None:
        """Forgets all but the first `slots` slots."""
        self._base_slots = min(self._base_slots, slots)
        for page in [p for p in self._pages if (p + 1) * PAGE_SLOTS > slots]:
            keep = max(0, slots - page * PAGE_SLOTS) * ID_SIZE
            if keep:
                self._pages[page][keep:] = bytes(PAGE_SLOTS * ID_SIZE - keep)
            else:
                del self._pages[page]
        self.short = {slot: length for slot, length in self.short.items() if slot < slots}
        self.pieces = {slot: pieces for slot, pieces in self.pieces.items() if slot < slots}
        self._group_ids = {group: known for group, known in self._group_ids.items() if known[0] <= slots}
        self.lowest_change = min(self.lowest_change, slots)

    def has_holes(self, slots: int) -> bool:
        """Returns whether one of the first `slots` slots is a hole."""
        slot = self._base_slots
        while slot < slots:
            page = self._pages.get(slot // PAGE_SLOTS)
            if page is None:
                return True
            end = min(slots, (slot // PAGE_SLOTS + 1) * PAGE_SLOTS)
            first = slot % PAGE_SLOTS
            window = page[first * ID_SIZE : (first + end - slot) * ID_SIZE]
            if NO_CHUNK in window and any(window[i : i + ID_SIZE] == NO_CHUNK for i in range(0, len(window), ID_SIZE)):
                return True
            slot = end
        return False

    async def zero_id(self, size: int, store: Store) -> bytes:
        """Stores a chunk of zeros and returns its id if the first `size` bytes have holes. Otherwise returns b"".

        A short hole at the end is filled with a chunk of its own.
        """
        slots = chunk_count(size)
        tail = size % CHUNK_SIZE
        if not self.has_holes(slots):
            return b""
        if tail and not self.is_stored(slots - 1):
            self.set(slots - 1, await store(bytes(tail)), tail)
        return await store(_ZEROS) if self.has_holes(slots) else b""

    async def manifest(self, size: int, zero_id: bytes, store_index: Store) -> Manifest:
        """Returns the manifest of the first `size` bytes, as core.manifest.pack_ids would. Holes become `zero_id`.

        New index chunks are passed to `store_index`, which returns their ids. Index chunks of the base and of earlier
        calls are reused. Raises the errors of the base and of `store_index`.
        """
        assert not self.pieces
        count = chunk_count(size)
        if count <= INLINE_IDS:
            return Manifest(size, 0, await self._ids(0, count, zero_id))
        return Manifest(size, 1, await self._index_ids(count, zero_id, store_index))

    async def checkpoint(self, size: int, store_index: Store, tail_id: bytes, *, is_slow: bool = False) -> Manifest:
        """Like `manifest`, for the checkpoint of a prefix without holes. It usually needs no new index chunk.

        `tail_id`, if given, replaces the table's last chunk. An upload that has had pieces keeps their depth while it
        `is_slow`, because each change of depth needs a new index chunk.
        """
        count = chunk_count(size)
        if not self._pages and not tail_id and size == self._base.manifest.size and count == self._base_slots:
            return self._base.manifest  # an unchanged copy can keep its last index chunk
        ending = tail_id or (b"".join(self.pieces[count - 1].ids) if count - 1 in self.pieces else b"")
        depth = 0 if count <= INLINE_IDS else 2
        if ending != tail_id or (is_slow and self._had_pieces and size):
            depth = IN_PIECES
        first = indexed(count, depth)
        index = await self._index_ids(first, b"", store_index)
        return Manifest(size, depth, index + await self._ids(first, count - bool(tail_id), b"") + ending)

    async def _index_ids(self, slots: int, zero_id: bytes, store_index: Store) -> bytes:
        """Returns the ids of the index chunks for the first `slots` slots."""
        ids: list[bytes] = []
        hole = b""  # the id of an index chunk that contains only holes
        for group in range(index_count(slots)):
            first = group * IDS_PER_INDEX
            end = min(slots, (group + 1) * IDS_PER_INDEX)
            if end - first == IDS_PER_INDEX and self._is_hole(group):
                hole = hole or await store_index(zero_id * IDS_PER_INDEX)
                ids.append(hole)
                continue
            ids.append(await self._group(group, first, end, zero_id, store_index))
        return b"".join(ids)

    def _is_hole(self, group: int) -> bool:
        return group * IDS_PER_INDEX >= self._base_slots and self._pages.keys().isdisjoint(_pages_of(group))

    async def _group(self, group: int, first: int, end: int, zero_id: bytes, store_index: Store) -> bytes:
        known_end, known_id = self._group_ids.get(group, (0, b""))
        if known_end == end:
            return known_id
        base = self._base.manifest
        is_whole = end == min(first + IDS_PER_INDEX, base.indexed) and end <= self._base_slots
        if is_whole and not any(page in self._pages for page in _pages_of(group)):
            return base.index_ids()[group]
        chunk_id = await store_index(await self._ids(first, end, zero_id))
        if self.lowest_change >= end:
            self._group_ids[group] = end, chunk_id
        return chunk_id

    async def _ids(self, first: int, end: int, zero_id: bytes) -> bytes:
        """Returns the ids of the slots `first` to `end - 1`, which must share one index chunk."""
        ids = bytearray(await self._base.ids(first, min(end, self._base_slots)) if first < self._base_slots else b"")
        ids += zero_id * (end - first - len(ids) // ID_SIZE)
        for page in range(first // PAGE_SLOTS, -(-end // PAGE_SLOTS)):
            own = self._pages.get(page)
            if own is None:
                continue
            start = max(first, page * PAGE_SLOTS)
            stop = min(end, (page + 1) * PAGE_SLOTS)
            window = own[start % PAGE_SLOTS * ID_SIZE : (stop - page * PAGE_SLOTS) * ID_SIZE]
            if NO_CHUNK not in window:  # the usual case: a page without gaps
                ids[(start - first) * ID_SIZE : (stop - first) * ID_SIZE] = window
                continue
            for slot in range(start, stop):
                chunk_id = self._own(slot)
                if chunk_id is not None:
                    ids[(slot - first) * ID_SIZE : (slot - first + 1) * ID_SIZE] = chunk_id
        return bytes(ids)

    def _own(self, slot: int) -> bytes | None:
        page, position = divmod(slot, PAGE_SLOTS)
        ids = self._pages.get(page)
        if ids is None:
            return None
        chunk_id = bytes(ids[position * ID_SIZE : (position + 1) * ID_SIZE])
        return None if chunk_id == NO_CHUNK else chunk_id

    def _touched(self, slot: int) -> None:
        self.lowest_change = min(self.lowest_change, slot)
        group = slot // IDS_PER_INDEX
        if slot < self._group_ids.get(group, (0, b""))[0]:
            del self._group_ids[group]


def _pages_of(group: int) -> range:
    return range(group * _PAGES_PER_GROUP, (group + 1) * _PAGES_PER_GROUP)


def check_size(size: int) -> None:
    """Raises RaftmftError if the size exceeds the maximum file size."""
    if size > MAX_FILE_SIZE:
        raise SizeExceeded(f"{FILE_TOO_LARGE}: at most {MAX_FILE_SIZE} bytes")
