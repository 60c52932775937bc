"""Creates chunks, segments and filled chunk stores."""

from __future__ import annotations

from blake3 import blake3

from raftmft.store.disk import SegmentStore
from raftmft.store.writer import SegmentWriter

SEGMENT = 1 << 20


def make(directory, size=1 << 20, name="w"):
    return SegmentWriter(directory, name, size, reserve_bytes=0)


def chunk(seed: int, length: int = 1000) -> tuple[bytes, bytes]:
    """A chunk's id and data, the same for the same seed and length."""
    data = blake3(seed.to_bytes(8, "big")).digest(length)
    return blake3(data).digest(), data


CHUNKS = [chunk(i, 500 + i) for i in range(20)]


def written(directory, writer="w", *, close=True, chunks=CHUNKS, size=1 << 20):
    w = SegmentWriter(directory, writer, size, reserve_bytes=0)
    where = [w.append(*c) for c in chunks]
    w.sync()
    if close:
        w.close()
    return w, where


def opened(path, **options):
    return SegmentStore(path, segment_size=SEGMENT, reserve_bytes=0, **options)


def filled(store, sizes, first=0):
    """The store has a chunk of each size, all in finished segments; returns ((id, data), place) of each."""
    found = [(c := chunk(first + n, size), store.append(*c)) for n, size in enumerate(sizes)]
    store.writer.roll()
    store.sync()
    return found


def reclaimed(store):
    steps = 0
    while store.reclaim():
        steps += 1
        assert steps < 1000, "it goes round in circles"
    return store.usage()


def check_held(store, chunks):
    for chunk_id, data in chunks:
        assert store.read(store.find(chunk_id), chunk_id) == data
