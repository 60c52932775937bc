"""A wipe removes every byte of the chunks that were dropped, and rewrites no other chunk."""

from __future__ import annotations

import errno
from contextlib import closing
from pathlib import Path

import pytest

from raftmft.store import file_system, format
from raftmft.store.disk import SegmentStore
from raftmft.store.errors import SegmentBusy
from tests.support.store.chunks import check_held, chunk, filled, make, opened, reclaimed
from tests.support.store.power_cuts import PowerCuts

SIZES = [100, 20_000, 300, 9000, 100, 5000, 100]
NEEDLE_BYTES = 16


def is_on_disk(directory: Path, data: bytes) -> bool:
    """Returns whether any segment has the start, the middle or the end of `data`."""
    middle = len(data) // 2
    needles = (data[:NEEDLE_BYTES], data[middle : middle + NEEDLE_BYTES], data[-NEEDLE_BYTES:])
    return any(needle in path.read_bytes() for path in directory.glob("*.seg") for needle in needles)


def wipe_all(store: SegmentStore) -> bool:
    return all([store.wipe(segment) for segment in store.index.unclean_segments()])


@pytest.fixture
def store(tmp_path):
    with closing(opened(tmp_path / "chunks")) as store:
        yield store


@pytest.mark.parametrize("has_holes", [True, False])
@pytest.mark.parametrize("dropped", [{0}, {1, 2}, {4}, {6}, set(range(7))], ids=str)
def test_a_wipe_zeroes_dropped_chunks_and_leaves_the_others_in_place(store, monkeypatch, dropped, has_holes):
    def refuse(*_):
        raise OSError(errno.EOPNOTSUPP, "no holes")

    if not has_holes:
        monkeypatch.setattr(file_system, "punch", refuse)
    chunks = filled(store, SIZES)
    for number in dropped:
        (chunk_id, _), place = chunks[number]
        store.drop(chunk_id, place)
    assert wipe_all(store)
    for number, ((chunk_id, data), place) in enumerate(chunks):
        assert is_on_disk(Path(store.directory), data) == (number not in dropped)
        assert number in dropped or store.read(place, chunk_id) == data
    assert not store.index.unclean_segments()


def test_only_segments_with_garbage_need_a_wipe(store):
    (chunk_id, _), place = filled(store, SIZES)[2]
    filled(store, SIZES, first=10)
    store.usage()  # seals them
    store.drop(chunk_id, place)
    assert store.index.unclean_segments() == {place.segment}


def test_ordinary_reclaiming_leaves_no_bytes_that_a_wipe_would_miss(store):
    chunks = filled(store, [300_000, 100, 300_000, 200_000, 100])
    for (chunk_id, _), place in (chunks[1], chunks[3]):
        store.drop(chunk_id, place)
    reclaimed(store)
    assert not store.index.unclean_segments()
    (_, tiny), _ = chunks[1]
    assert not is_on_disk(Path(store.directory), tiny)


def test_an_open_segment_cannot_be_wiped(store):
    place = store.append(*chunk(1))
    with pytest.raises(SegmentBusy):
        store.wipe(place.segment)


def test_a_segment_of_a_former_member_is_not_wiped(store):
    (chunk_id, data), place = filled(store, SIZES)[1]
    store.drop(chunk_id, place)
    store.space.keep(frozenset([place.segment]))
    assert not wipe_all(store)
    assert is_on_disk(Path(store.directory), data)


def test_an_unreported_chunk_is_wiped_once_its_upload_has_ended(store):
    reported, unreported = chunk(1), chunk(2)
    with closing(make(store.directory)) as worker:
        worker.append(*unreported)
        store.index.add(reported[0], worker.append(*reported))
    assert not wipe_all(store)
    assert is_on_disk(Path(store.directory), unreported[1])
    store.reclaimer.is_settled = lambda segment: True
    assert wipe_all(store)
    assert not is_on_disk(Path(store.directory), unreported[1])
    check_held(store, [reported])


def test_a_damaged_copy_is_wiped_only_when_its_chunk_is_not_needed(store):
    (chunk_id, data), place = filled(store, SIZES)[1]
    store.forget(chunk_id, place)
    assert wipe_all(store)
    assert is_on_disk(Path(store.directory), data)
    store.drop_forgotten(chunk_id, place)
    assert wipe_all(store)
    assert not is_on_disk(Path(store.directory), data)


def test_a_wipe_is_completed_after_a_power_cut_at_any_step(store, tmp_path, monkeypatch):
    chunks = filled(store, SIZES)
    dropped = [chunks.pop(4), chunks.pop(1)]
    store.usage()  # seals the segment
    for (chunk_id, _), place in dropped:
        store.drop(chunk_id, place)
    store.index.sync()

    def check(left: Path) -> None:
        opened(left).close()  # the work must also survive a second start
        with closing(opened(left)) as restarted:
            assert wipe_all(restarted)
            assert not any(is_on_disk(left, data) for (_, data), _ in dropped)
            check_held(restarted, [kept for kept, _ in chunks])

    with monkeypatch.context() as patch:
        cuts = PowerCuts(patch, Path(store.directory), tmp_path / "left", check)
        assert wipe_all(store)
        store.index.sync()
    assert cuts.cuts > 5


def test_a_segment_of_which_nothing_can_be_read_is_deleted(tmp_path):
    directory = tmp_path / "chunks"
    with closing(opened(directory)) as store:
        (_, data), place = filled(store, SIZES)[1]
    with (directory / place.segment).open("r+b") as segment:
        segment.write(b"damage")
    (directory / format.hint_name(place.segment)).write_bytes(b"damage")
    with closing(opened(directory)) as store:
        assert wipe_all(store)
        assert not is_on_disk(directory, data)
        assert store.index.unclean_segments() == set()
