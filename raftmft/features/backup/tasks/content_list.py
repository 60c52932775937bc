"""Lists the chunks that a state references, and reads only the sections that have changed. See ../DESIGN.md."""

from __future__ import annotations

import sqlite3
import struct
from collections.abc import Callable, Iterable
from contextlib import closing
from itertools import groupby
from operator import itemgetter

from raftmft.core.audit.log import AuditLog
from raftmft.core.backup.stamps import Stamps
from raftmft.core.backup.tables import STAMPED
from raftmft.core.fs.content_registry import KINDS, ordered_contents
from raftmft.core.manifest import CHUNK_SIZE, ID_SIZE, Manifest, split_ids
from raftmft.repository.drafts import SnapshotDraft
from raftmft.repository.idlists import BOUNDARY, MAX_PIECE_IDS, MIN_PIECE_IDS
from raftmft.repository.snapshots import SnapshotInfo

_BEFORE_ALL = -1 << 63
_SECTION = struct.Struct(">qQQ")
"""The last position, the stamp and the number of chunks. The ids of the pieces follow."""


class ContentList:
    """Adds the referenced chunks to a draft.

    `read_index` returns an index chunk, or None if no member has it; those are collected in `unreadable`. `on_lacking`
    gets the chunks that the target lacks: the id, the approximate size, and whether a current file refers to it. A
    chunk can be reported several times.
    """

    def __init__(
        self,
        draft: SnapshotDraft,
        read_index: Callable[[bytes], bytes | None],
        on_lacking: Callable[[list[tuple[bytes, int, bool]]], None],
    ) -> None:
        self._draft = draft
        self._read_index = read_index
        self._on_lacking = on_lacking
        self.unreadable: list[bytes] = []
        self._sizes: dict[bytes, int] = {}  # of the chunks in the current piece
        self._current: set[bytes] = set()  # those of them that current files refer to
        self._piece_ids: list[bytes] = []  # of the current section
        self._chunks = 0

    def add_all(self, reader: sqlite3.Connection, info: SnapshotInfo) -> None:
        """Adds all references. The reader's view must not change meanwhile."""
        stamps = Stamps(reader)
        after: int | None = _BEFORE_ALL
        while after is not None:
            after = self._add_section(reader, stamps, f"section {info.cluster_id} after {after:+020}".encode(), after)
        for _, kind, size, depth, ids in ordered_contents(reader, _BEFORE_ALL, STAMPED, invert=True):
            self._add(size, depth, ids, KINDS[kind].is_current)
        self._end_piece()
        self._add_audit_packs(reader)

    def _add_audit_packs(self, reader: sqlite3.Connection) -> None:
        """Lists the packs of the audit log again in pieces of their own, so that they can be read without the state."""
        packs = AuditLog(reader).packs()
        self._piece_ids = []
        for pack in packs:
            self._add_chunk(pack.chunk_id, pack.size, is_current=False)
        self._end_piece()
        self._draft.mark_audit_packs(b"".join(self._piece_ids), b"".join(pack.chunk_id for pack in packs))

    def _add_section(self, reader: sqlite3.Connection, stamps: Stamps, key: bytes, after: int) -> int | None:
        """Adds the section that begins after a position. Returns its last position, or None for the final section."""
        if (known := self._draft.facts.get(key)) is not None:
            end, stamp, chunks = _SECTION.unpack_from(known)
            if stamp == stamps.between(after, end) and self._draft.reuse_contents(known[_SECTION.size :], chunks):
                return int(end)
        self._piece_ids = []
        self._chunks = 0
        unreadable = len(self.unreadable)
        with closing(ordered_contents(reader, after, STAMPED)) as rows:
            last = self._add_until_boundary(rows)
        self._end_piece()
        if last is not None and len(self.unreadable) == unreadable:
            head = _SECTION.pack(last, stamps.between(after, last), self._chunks)
            self._draft.facts.put(key, head + b"".join(self._piece_ids))
        return last

    def _add_until_boundary(self, rows: Iterable[tuple[int, int, int, int, bytes]]) -> int | None:
        """Adds whole positions until a piece has ended. Empty and identical files end none, so they are counted."""
        for count, (position, references) in enumerate(groupby(rows, itemgetter(0)), 1):
            contents: dict[tuple[int, int, bytes], bool] = {}
            for _, kind, size, depth, ids in references:
                contents[size, depth, ids] = KINDS[kind].is_current or contents.get((size, depth, ids), False)
            for content, is_current in sorted(contents.items()):
                self._add(*content, is_current)
            if self._piece_ids or count >= MAX_PIECE_IDS:
                return int(position)
        return None

    def _add(self, size: int, depth: int, ids: bytes, is_current: bool) -> None:
        if size > CHUNK_SIZE or (size and depth):
            content = Manifest(size, depth, ids)
            for index_id in content.index_ids():
                if (listed := self._read_index(index_id)) is None:
                    self.unreadable.append(index_id)
                self._add_chunk(index_id, len(listed or b""), is_current)
                size = self._add_data(split_ids(listed or b""), size, is_current)
            self._add_data(content.data_ids(), size, is_current)
        elif size:
            self._add_chunk(ids, size, is_current)

    def _add_data(self, ids: list[bytes], left_bytes: int, is_current: bool) -> int:
        for chunk_id in ids:
            self._add_chunk(chunk_id, max(0, min(left_bytes, CHUNK_SIZE)), is_current)
            left_bytes -= CHUNK_SIZE
        return left_bytes

    def _add_chunk(self, chunk_id: bytes, size: int, is_current: bool) -> None:
        self._sizes[chunk_id] = size
        if is_current:
            self._current.add(chunk_id)
        if len(self._sizes) >= (MIN_PIECE_IDS if chunk_id < BOUNDARY else MAX_PIECE_IDS):
            self._end_piece()

    def _end_piece(self) -> None:
        if sizes := self._sizes:
            piece = b"".join(sizes)
            assert len(piece) == len(sizes) * ID_SIZE
            piece_id, lacking = self._draft.add_contents(piece)
            self._on_lacking([(chunk_id, sizes[chunk_id], chunk_id in self._current) for chunk_id in lacking])
            self._piece_ids.append(piece_id)
            self._chunks += len(sizes)
            self._sizes = {}
            self._current = set()
