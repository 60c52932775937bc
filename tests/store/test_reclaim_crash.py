"""The power is cut between any two steps of reclaiming: what lives is there, and nothing looks held that is gone."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest

from raftmft.store import holes, reclaim
from raftmft.store.disk import SegmentStore
from raftmft.store.index import ChunkIndex
from raftmft.store.reader import SegmentReader
from raftmft.store.writer import SegmentWriter
from tests.store.test_contract import chunk

SEGMENT = 120_000


class PowerCuts:
    """Knows what of a directory is certainly on disk, and lets `check` see what each cut could leave.

    Written data are there once they were synced; holes and cuts are at once. Names are as they were at the last sync of
    the directory, or as they are now: both can be.
    """

    def __init__(self, monkeypatch, directory: Path, left: Path, check):
        self._directory, self._left, self._check = directory, left, check
        self._links = left.with_name("links")
        self._links.mkdir()
        self._names = self._present()
        self._data = {number: bytearray((directory / name).read_bytes()) for name, number in self._names.items()}
        self._times = {name: (directory / name).stat().st_mtime_ns for name in self._names}
        self.cuts = 0
        self._is_looking = False
        for module, name in ((os, "fsync"), (os, "fdatasync"), (os, "ftruncate"), (os, "unlink"), (os, "rename"),
                             (holes, "punch")):
            monkeypatch.setattr(module, name, self._wrap(name, getattr(module, name)))

    def _present(self):
        found = {path: path.stat().st_ino for path in self._directory.rglob("*") if path.is_file()}
        for path, number in found.items():
            if not (self._links / str(number)).exists():
                os.link(path, self._links / str(number))  # keeps its number from being reused
        return {path.relative_to(self._directory): number for path, number in found.items()}

    def _wrap(self, name, real):
        def call(first, *rest, **options):
            if self._is_looking and name.endswith("sync"):
                return None
            result = real(first, *rest, **options)
            if not self._is_looking:
                if isinstance(first, int):
                    self._happened(name, os.fstat(first).st_ino, first, *rest)
                self._is_looking = True
                self._cut()
                self._is_looking = False
            return result
        return call

    def _happened(self, name, number, fd, *rest):
        if name == "ftruncate":
            del self._data.setdefault(number, bytearray())[rest[0]:]
        elif name == "punch":
            start, end = rest
            self._data[number][start:end] = bytes(end - start)
        elif (path := Path(os.readlink(f"/proc/self/fd/{fd}"))).is_dir():
            synced = path.relative_to(self._directory)
            self._names = ({name: number for name, number in self._names.items() if name.parent != synced}
                           | {name: number for name, number in self._present().items() if name.parent == synced})
        else:
            with open(f"/proc/self/fd/{fd}", "rb") as file:
                self._data[number] = bytearray(file.read())

    def _cut(self):
        self.cuts += 1
        for names in (self._names, self._present()):
            contents = {name: bytes(self._data.get(number, b"")) for name, number in names.items()}
            if names is not self._names and names == self._names:
                continue
            shutil.rmtree(self._left, ignore_errors=True)
            self._left.mkdir()
            for name, content in contents.items():
                (self._left / name).write_bytes(content)
                # The worst case for the index: no modification time reveals a change.
                first_ns = self._times.setdefault(name, (self._links / str(names[name])).stat().st_mtime_ns)
                os.utime(self._left / name, ns=(first_ns, first_ns))
            self._check(self._left)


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
def test_power_may_be_cut_at_any_step(tmp_path, monkeypatch, punches, logs):
    assert reclaim_under_cuts(tmp_path, monkeypatch, punches, logs) > 20


def test_it_would_be_noticed_if_holes_came_before_their_headers_are_durable(tmp_path, monkeypatch):
    class Hasty:
        fdatasync = staticmethod(lambda fd: None)

        def __getattr__(self, name):
            return getattr(os, name)

    monkeypatch.setattr(reclaim, "os", Hasty())
    with pytest.raises(Exception, match="does not match the hash"):
        reclaim_under_cuts(tmp_path, monkeypatch, True)


def test_it_would_be_noticed_if_a_segment_went_before_its_chunks_are_durable_elsewhere(tmp_path, monkeypatch):
    real = SegmentWriter.sync
    monkeypatch.setattr(SegmentWriter, "sync", lambda self: None if self.name.endswith("moved") else real(self))
    with pytest.raises(AssertionError, match="is lost"):
        reclaim_under_cuts(tmp_path, monkeypatch, False)
