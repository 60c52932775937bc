"""The power is cut between any two steps of reclaiming: what lives is there, and nothing looks held that is gone."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from raftmft.store import reclaim
from raftmft.store.disk import SegmentStore
from raftmft.store.index import ChunkIndex
from raftmft.store.reader import SegmentReader
from raftmft.store.writer import SegmentWriter
from tests.support.store.chunks import chunk
from tests.support.store.power_cuts import PowerCuts

pytestmark = pytest.mark.slow

SEGMENT = 120_000


def reclaim_under_cuts(tmp_path, monkeypatch, punches, logs=True):
    """Reclaims three segments, while a look at what each power cut leaves must find all well. Returns the cuts."""
    store = SegmentStore(tmp_path / "chunks", segment_size=SEGMENT, reserve_bytes=0, punches=punches)
    sizes = [9000, 300, 20_000, 300, 5000, 300, 12_000]
    chunks = []
    for n in range(42):
        chunks.append((c := chunk(n, sizes[n % 7]), store.append(*c)))
        store.sync()  # so that records say that those before them were durable, and a scan believes it
    store.writer.roll()
    store.sync()
    segments = sorted({place.segment for _, place in chunks})
    gone = {n for n, (_, place) in enumerate(chunks) if n % 7 and (place.segment == segments[1] or n % 14 > 2)}

    def check(left: Path):
        for is_damaged in (False, True):
            if is_damaged:
                for hint in left.glob("*.hint"):
                    hint.write_bytes(b"?" + hint.read_bytes()[1:])
            losses: list[int] = []
            index = ChunkIndex(left, on_lost=lambda losses=losses: losses.append(1), persistent=True)
            reader = SegmentReader(left)
            assert is_damaged or not logs or not losses and not index.problems
            for n, ((chunk_id, data), _) in enumerate(chunks):
                places = index.all(chunk_id)
                assert n in gone or places, f"chunk {n} is lost"
                assert all(reader.read(place, chunk_id) == data for place in places)
            reader.close()

    store.usage()  # seals the segments
    store.index.sync()
    if not logs:  # as on a full disk
        monkeypatch.setattr(store.index, "sync", lambda: None)
    cuts = PowerCuts(monkeypatch, tmp_path / "chunks", tmp_path / "left", check)
    for n in gone:
        store.drop(chunks[n][0][0], chunks[n][1])
    while store.reclaim():
        pass
    usage = store.usage()
    monkeypatch.undo()
    store.close()
    assert usage.on_disk <= 1.25 * usage.live + (16 << 10)
    return cuts.cuts


@pytest.mark.parametrize("logs", [True, False])
@pytest.mark.parametrize("punches", [True, False])
def test_reclaiming_survives_a_power_cut_at_any_step(tmp_path, monkeypatch, punches, logs):
    assert reclaim_under_cuts(tmp_path, monkeypatch, punches, logs) > 20


def test_the_crash_test_detects_holes_punched_before_their_headers_are_durable(tmp_path, monkeypatch):
    class Hasty:
        fdatasync = staticmethod(lambda fd: None)

        def __getattr__(self, name):
            return getattr(os, name)

    monkeypatch.setattr(reclaim, "os", Hasty())
    with pytest.raises(Exception, match="does not match the hash"):
        reclaim_under_cuts(tmp_path, monkeypatch, True)


def test_the_crash_test_detects_a_segment_deleted_before_its_moved_chunks_are_durable(tmp_path, monkeypatch):
    real = SegmentWriter.sync
    monkeypatch.setattr(SegmentWriter, "sync", lambda self: None if self.name.endswith("moved") else real(self))
    with pytest.raises(AssertionError, match="is lost"):
        reclaim_under_cuts(tmp_path, monkeypatch, False)
