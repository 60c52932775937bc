"""An approximate set for millions of chunk ids, at eight bytes and a tenth of a microsecond per id.

Ids are uniformly distributed, so a few of their bits serve as a hash: each marked id sets one byte in a table. An
unmarked id shares its byte with a marked one in about one case out of eight, and is then a false positive. Each *turn*
uses different bits of the ids, so a false positive of one turn is unlikely to recur in the next.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from itertools import repeat

from raftmft.core.manifest import ID_SIZE

WORD_BYTES = 8
BYTES_PER_CHUNK = 8
MIN_BYTES = 1 << 16
MAX_BYTES = 1 << 28
_WORDS = ID_SIZE // WORD_BYTES
_SHIFTS = (0, 20, 33)
"""Successive turns use each word of the id, and then each word again with the next of these shifts."""


class Marks:
    """The set of marked ids. `expected` estimates their number. Any thread may use it, but only one at a time."""

    def __init__(self, expected: int, turn: int = 0) -> None:
        wanted = min(max(expected * BYTES_PER_CHUNK, MIN_BYTES), MAX_BYTES)
        size = 1 << (wanted - 1).bit_length()  # rounds up to a power of two
        self._table = bytearray(size)
        self._mask = size - 1
        self._word = turn % _WORDS
        self._shift = _SHIFTS[turn // _WORDS % len(_SHIFTS)]

    @property
    def size(self) -> int:
        """The size of the table in bytes."""
        return len(self._table)

    def add(self, ids: bytes) -> None:
        """Marks each of the concatenated ids."""
        # Sets each byte to 1. The deque only consumes the iterator, so that the loop runs in C.
        deque(map(self._table.__setitem__, self._places(ids), repeat(1)), maxlen=0)

    def unmarked(self, ids: Sequence[bytes]) -> list[bytes]:
        """Returns the `ids` that were definitely not marked."""
        marks = map(self._table.__getitem__, self._places(b"".join(ids)))
        return [chunk_id for chunk_id, mark in zip(ids, marks, strict=True) if not mark]

    def _places(self, ids: bytes) -> Sequence[int]:
        words = memoryview(ids).cast("Q")[self._word :: _WORDS].tolist()
        shift = self._shift
        mask = self._mask
        return [(word >> shift) & mask for word in words]
