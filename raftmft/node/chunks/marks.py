"""Which of many million chunk ids were seen, in eight bytes a chunk and a tenth of a microsecond each.

Ids are evenly spread, so a few of their bits are a hash: each seen id sets one byte of a table. An id that was not seen
shares its byte with another one in an eighth of all cases, and counts as seen. Each *turn* uses other bits of the ids,
so that what one turn takes for seen by mistake, the next ones do not.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from itertools import repeat

from raftmft.core.manifest import ID_SIZE

WORD = 8
BYTES_A_CHUNK = 8
LEAST_BYTES, MAX_BYTES = 1 << 16, 1 << 28
_WORDS = ID_SIZE // WORD
_SHIFTS = (0, 20, 33)


class Marks:
    """`expected`: about how many ids will be marked. All methods may be called in a thread, by one at a time."""

    def __init__(self, expected: int, turn: int = 0) -> None:
        wanted = min(max(expected * BYTES_A_CHUNK, LEAST_BYTES), MAX_BYTES)
        size = 1 << (wanted - 1).bit_length()
        self._table = bytearray(size)
        self._mask = size - 1
        turn, self._word = divmod(turn, _WORDS)
        self._shift = _SHIFTS[turn % len(_SHIFTS)]

    @property
    def size(self) -> int:
        """Bytes that they take."""
        return len(self._table)

    def add(self, ids: bytes) -> None:
        """Marks the ids of a concatenation."""
        deque(map(self._table.__setitem__, self._places(ids), repeat(1)), maxlen=0)

    def unmarked(self, ids: Sequence[bytes]) -> list[bytes]:
        """Those of `ids` that were certainly not marked."""
        marks = map(self._table.__getitem__, self._places(b"".join(ids)))
        return [chunk_id for chunk_id, mark in zip(ids, marks, strict=True) if not mark]

    def _places(self, ids: bytes) -> Sequence[int]:
        words = memoryview(ids).cast("Q")[self._word :: _WORDS].tolist()
        shift, mask = self._shift, self._mask
        return [word >> shift & mask for word in words]
