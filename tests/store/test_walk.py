"""A walk visits each copy once, in its order on disk, and reports bad copies."""

from __future__ import annotations

import errno
import os
from pathlib import Path

import pytest

from raftmft.store import walk
from raftmft.store.disk import SegmentStore
from raftmft.store.format import Location
from raftmft.store.walk import Copy, SegmentWalk, WalkStep
from raftmft.store.writer import SegmentWriter
from tests.support.store.chunks import chunk

pytestmark = pytest.mark.slow

CHUNKS = [chunk(i, size) for i, size in enumerate([1 << 20, 700, 300_000, 1, 5000, 1 << 20, 4096, 1 << 20] * 4)]


def store(folder: Path, *, finished: bool = True) -> tuple[SegmentStore, list[Copy]]:
    """A store with CHUNKS in one segment, and where they lie."""
    opened = None if finished else SegmentStore(folder, reserve_bytes=0)
    writer = SegmentWriter(folder, "w", 64 << 20, reserve_bytes=0)
    where = [(chunk_id, writer.append(chunk_id, data)) for chunk_id, data in CHUNKS]
    writer.sync()
    if opened is None:
        writer.close()
        return SegmentStore(folder, reserve_bytes=0), where
    for copy in where:
        opened.index.add(*copy)
    return opened, where


def walked(opened: SegmentStore, start: int = 0) -> list[WalkStep]:
    """The steps through its only segment."""
    (segment,) = opened.index.segments.names
    walker = SegmentWalk(opened.index, opened.directory, segment, start)
    steps = list[WalkStep]()
    try:
        while not steps or steps[-1].end is not None:
            steps.append(walker.step())
    finally:
        walker.close()
    return steps


def flip(folder: Path, place: Location, at: int = 0) -> None:
    with open(folder / place.segment, "r+b") as file:
        file.seek(place.offset + at)
        (byte,) = file.read(1)
        file.seek(place.offset + at)
        file.write(bytes([byte ^ 1]))


@pytest.mark.parametrize("finished", [True, False])
def test_a_walk_reads_each_copy_once_in_order_and_can_be_resumed(tmp_path: Path, finished: bool) -> None:
    opened, where = store(tmp_path, finished=finished)
    assert list(walk.copies(opened.index, opened.directory, where[0][1].segment)) == where
    steps = walked(opened)
    assert sum(step.copies for step in steps) == len(CHUNKS) and not any(step.bad for step in steps)
    assert sum(step.bytes for step in steps) == sum(len(data) for _, data in CHUNKS) and len(steps) > 2
    second = steps[0].end
    assert second is not None
    assert walked(opened, second) == steps[1:]


@pytest.mark.parametrize("finished", [True, False])
@pytest.mark.parametrize("direct", [True, False])
def test_bad_copies_are_reported_and_no_others(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, finished: bool, direct: bool
) -> None:
    opened, where = store(tmp_path, finished=finished)
    if not direct:
        monkeypatch.setattr(os, "O_DIRECT", 0)
    flip(tmp_path, where[3][1])
    flip(tmp_path, where[5][1], 1_000_000)
    flip(tmp_path, where[9][1], -20)  # in the header
    os.truncate(tmp_path / where[0][1].segment, where[-1][1].offset + 5)
    assert [copy for step in walked(opened) for copy in step.bad] == [where[3], where[5], where[9], where[-1]]


def test_copies_that_are_not_in_the_index_are_skipped(tmp_path: Path) -> None:
    opened, where = store(tmp_path)
    for copy in (where[2], where[7]):
        flip(tmp_path, copy[1])
        opened.index.discard(*copy)
    steps = walked(opened)
    assert sum(step.copies for step in steps) == len(CHUNKS) - 2 and not any(step.bad for step in steps)


@pytest.mark.parametrize("hint_too", [True, False])
def test_all_copies_of_a_segment_that_is_gone_are_bad(tmp_path: Path, hint_too: bool) -> None:
    opened, where = store(tmp_path)
    for path in tmp_path.glob("w-*"):
        if hint_too or path.suffix == ".seg":
            path.unlink()
    assert [copy for step in walked(opened) for copy in step.bad] == where


def test_a_read_error_affects_only_one_copy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    opened, where = store(tmp_path)
    bad = where[2][1]
    real = os.preadv

    def preadv(fd: int, buffers: list[memoryview], offset: int) -> int:
        if offset <= bad.offset + 100_000 < offset + len(buffers[0]):
            raise OSError(errno.EIO, "Input/output error")
        return real(fd, buffers, offset)

    monkeypatch.setattr(os, "preadv", preadv)
    assert [copy for step in walked(opened) for copy in step.bad] == [where[2]]


def test_a_file_system_without_direct_reads_is_read_and_its_pages_are_dropped(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    opened, where = store(tmp_path)
    flip(tmp_path, where[1][1])
    real = os.preadv
    refused = []
    dropped = []

    def preadv(fd: int, buffers: list[memoryview], offset: int) -> int:
        if not refused:
            refused.append(offset)
            raise OSError(errno.EINVAL, "Invalid argument")
        return real(fd, buffers, offset)

    monkeypatch.setattr(os, "preadv", preadv)
    monkeypatch.setattr(os, "posix_fadvise", lambda fd, start, length, advice: dropped.append((start, length)))
    assert [copy for step in walked(opened) for copy in step.bad] == [where[1]]
    assert refused and sum(length for _, length in dropped) >= sum(len(data) for _, data in CHUNKS)
