"""Marks: what was marked is never taken for unmarked, and what was not is found within a few turns."""

from __future__ import annotations

import pytest
from blake3 import blake3

from raftmft.core.manifest import ID_SIZE
from raftmft.node.chunks.marks import BYTES_PER_CHUNK, MIN_BYTES, Marks

pytestmark = pytest.mark.slow


def ids_of(first: int, count: int) -> list[bytes]:
    return [blake3(number.to_bytes(8, "big")).digest(length=ID_SIZE) for number in range(first, first + count)]


@pytest.mark.parametrize("count", [1, 20_000])
def test_marked_chunks_are_always_kept_and_unmarked_ones_are_found_within_a_few_passes(count):
    marked = ids_of(0, count)
    others = ids_of(count, 2000)
    left = set(others)
    for turn in range(12):
        marks = Marks(count, turn)
        marks.add(b"".join(marked))
        assert marks.unmarked(marked) == []
        found = marks.unmarked(others)
        assert len(found) > 0.8 * len(others)
        left -= set(found)
    assert not left


def test_a_table_takes_eight_to_sixteen_bytes_a_chunk():
    for count in (MIN_BYTES, 3 * MIN_BYTES):
        assert 1 <= len(Marks(count)._table) / (count * BYTES_PER_CHUNK) < 2
