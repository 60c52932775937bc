"""The shared cache of locations returns what was put, or nothing."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftmft.store.format import Location
from raftmft.store.shared_places import SIZE_BYTES, WAYS, SharedPlaces
from raftmft.store.table import ChunkTable
from tests.support.store.chunks import chunk

ID = chunk(1, 10)[0]
PLACE = Location("w-000001.seg", 80, 10)


@pytest.fixture
def fd(tmp_path: Path) -> Iterator[int]:
    with open(tmp_path / "places", "w+b") as file:
        file.truncate(SIZE_BYTES)
        yield file.fileno()


def test_the_shared_mapping_of_a_worker_reflects_index_changes(fd: int) -> None:
    table = ChunkTable()
    worker = SharedPlaces(fd)
    table.on_added = SharedPlaces(fd).put
    assert worker.get(ID) is None
    table.add(ID, PLACE)
    assert worker.get(ID) == PLACE
    table.move(ID, PLACE, moved := Location("m-000002.seg", 160, 10))
    assert worker.get(ID) == moved and worker.get(ID[:-1] + b"?") is None
    worker.discard(ID)
    assert worker.get(ID) is None


def test_a_bucket_fills_before_it_replaces_a_chunk(fd: int) -> None:
    places = SharedPlaces(fd)
    ids = [ID[:2] + chunk(number, 10)[0][2:] for number in range(WAYS + 1)]
    for count, chunk_id in enumerate(ids, 1):
        places.put(chunk_id, PLACE.segment, 256 * count, 256)
        assert places.get(chunk_id) == (PLACE.segment, 256 * count, 256)
        assert sum(places.get(one) is not None for one in ids) == min(count, WAYS)


def test_a_half_written_entry_counts_as_missing(fd: int) -> None:
    places = SharedPlaces(fd)
    places.put(ID, *PLACE)
    whole = os.pread(fd, SIZE_BYTES, 0)
    entry = whole.index(ID[2:8])
    name = whole.index(PLACE.segment.encode())
    for at in [*range(entry, entry + 20), *range(name, name + len(PLACE.segment) + 1)]:
        os.pwrite(fd, bytes([whole[at] ^ 1]), at)
        assert places.get(ID) is None
        os.pwrite(fd, whole[at : at + 1], at)
    assert places.get(ID) == PLACE
