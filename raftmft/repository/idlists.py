"""Stores a list of ids of any length as a tree of blobs, most of which the next snapshot can reuse.

The list is cut into *pieces*, each of which is a blob of concatenated ids. A piece ends after an id whose first 10 bits
are zero, so an insertion or removal changes only the piece in which it occurs. The ids of the pieces form the list of
the next level, until a level is short enough to be stored in the snapshot itself.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from blake3 import blake3

from raftmft.core.manifest import ID_SIZE, split_ids
from raftmft.repository.errors import ObjectDamaged
from raftmft.repository.parallel import batches
from raftmft.repository.records import typed
from raftmft.repository.repository import Repository

MIN_PIECE_IDS = 64
MAX_PIECE_IDS = 8192
BOUNDARY = b"\x00\x40"
"""A piece can end after an id that sorts before this."""
MAX_ROOT_IDS = 16
MAX_DEPTH = 8
PIECES_PER_READ = 32


class IdList(NamedTuple):
    """The root of a list. At depth 0, `ids` is the list itself. Otherwise it names pieces of the next lower depth."""

    depth: int = 0
    ids: bytes = b""

    @classmethod
    def decode(cls, value: Any) -> IdList:
        """Checks a decoded value. Raises TypeError or ValueError."""
        depth, ids = value
        if not 0 <= typed(depth, int) <= MAX_DEPTH or len(typed(ids, bytes)) % ID_SIZE:
            raise ValueError("not a list of ids")
        return cls(depth, ids)


class IdListWriter:
    """Builds a list, and passes the id and content of each piece to `store`."""

    def __init__(self, store: Callable[[bytes, bytes], None]) -> None:
        self._store = store
        self._pending = b""
        self._above: IdListWriter | None = None

    def add(self, ids: bytes) -> None:
        """Appends concatenated ids."""
        data = self._pending + ids
        first_bytes = data[::ID_SIZE]
        start = 0
        while True:
            limit = start + MAX_PIECE_IDS
            last = first_bytes.find(0, start + MIN_PIECE_IDS - 1, limit)
            while last >= 0 and data[last * ID_SIZE + 1] >= BOUNDARY[1]:
                last = first_bytes.find(0, last + 1, limit)
            end = last + 1 if last >= 0 else limit
            if end > len(first_bytes):
                break
            self._emit(data[start * ID_SIZE : end * ID_SIZE])
            start = end
        self._pending = data[start * ID_SIZE :]

    def finish(self) -> IdList:
        """Stores the last pieces and returns the root. Nothing may be added afterwards."""
        if self._above is None and len(self._pending) <= MAX_ROOT_IDS * ID_SIZE:
            return IdList(0, self._pending)
        if self._pending:
            self._emit(self._pending)
            self._pending = b""
        assert self._above is not None
        root = self._above.finish()
        return IdList(root.depth + 1, root.ids)

    def _emit(self, piece: bytes) -> None:
        piece_id = blake3(piece).digest()
        self._store(piece_id, piece)
        if self._above is None:
            self._above = IdListWriter(self._store)
        self._above.add(piece_id)


def read_list(repository: Repository, root: IdList) -> Iterator[list[bytes]]:
    """Yields the ids of a list in order, one piece at a time. Raises BlobUnavailable or ObjectDamaged."""
    if root.depth == 0:
        if root.ids:
            yield split_ids(root.ids)
        return
    for piece_ids in batches(split_ids(root.ids), PIECES_PER_READ):
        pieces = dict(repository.read_many(piece_ids))
        for piece_id in piece_ids:
            if len(pieces[piece_id]) % ID_SIZE:
                raise ObjectDamaged(
                    f"blob {piece_id.hex()[:16]} in {repository} is not a list of ids; choose another snapshot"
                )
            yield from read_list(repository, IdList(root.depth - 1, pieces[piece_id]))
