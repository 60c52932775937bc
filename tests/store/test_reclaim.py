"""Space comes back: what was given up is gone from the disk, and nothing else ever is."""

from __future__ import annotations

import itertools
import os
import subprocess
import threading
from contextlib import closing

import pytest

from raftmft.store import file_system, files, format, space, writer
from raftmft.store.disk import SegmentStore
from raftmft.store.errors import ChunkCorrupt, StoreFull
from raftmft.store.index import ChunkIndex
from raftmft.store.writer import SegmentWriter
from tests.support.store.chunks import SEGMENT, check_held, chunk, filled, opened, reclaimed
from tests.support.tiers import scaled

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("punches", [True, False])
@pytest.mark.parametrize(
    ("size", "count"), [(4096, scaled(600, 1500)), (100_000, scaled(30, 60)), (1 << 20, 8), (700, scaled(1600, 3000))]
)
@pytest.mark.parametrize("kept", [2, 20, 10_000])
def test_disk_use_after_reclaiming_is_close_to_the_live_data(tmp_path, size, count, kept, punches):
    store = opened(tmp_path, punches=punches)
    chunks = filled(store, [size] * count)
    for n, ((chunk_id, _), place) in enumerate(chunks):
        if n % kept:
            store.drop(chunk_id, place)
    assert store.usage().reclaimable > size * count * 0.4
    usage = reclaimed(store)
    lives = [c for n, (c, _) in enumerate(chunks) if not n % kept]
    assert sum(len(data) for _, data in lives) <= usage.live <= usage.on_disk <= 1.25 * usage.live + (16 << 10)
    assert sum(path.stat().st_blocks * 512 for path in tmp_path.glob("*.seg")) == usage.on_disk
    check_held(store, lives)
    store.close()
    for _ in range(2):
        store = opened(tmp_path, punches=punches)
        assert set(store.index.ids()) == {chunk_id for chunk_id, _ in lives} and not store.index.problems
        assert store.usage() == usage and not store.reclaim(), "nothing is left to do after a restart"
        check_held(store, lives)
        store.close()
        for hint in tmp_path.glob("*.hint"):
            hint.unlink()  # and a scan finds the same


def test_a_small_amount_of_garbage_is_not_reclaimed(tmp_path):
    store = opened(tmp_path)
    chunks = filled(store, [4000] * 200)
    for (chunk_id, _), place in chunks[:15]:
        store.drop(chunk_id, place)
    before = {path.name: path.stat().st_mtime_ns for path in tmp_path.iterdir()}
    reclaimed(store)
    assert {path.name: path.stat().st_mtime_ns for path in tmp_path.iterdir()} == before
    store.close()


def test_many_small_segments_are_joined_and_then_left_alone(tmp_path):
    store = opened(tmp_path)
    chunks = [found for n in range(space.MAX_SMALL + 1) for found in filled(store, [5000], first=n)]
    assert len(list(tmp_path.glob("*.seg"))) == space.MAX_SMALL + 1
    reclaimed(store)
    left = sorted(path.name for path in tmp_path.glob("node*"))
    assert len(left) == 2
    check_held(store, [c for c, _ in chunks])
    assert not store.reclaim() and sorted(path.name for path in tmp_path.glob("node*")) == left
    store.close()


def test_segments_that_are_full_of_tiny_chunks_are_not_merged(tmp_path, monkeypatch):
    for module in (space, writer):
        monkeypatch.setattr(module, "MAX_CHUNKS", 16)
    store = opened(tmp_path)
    filled(store, [50] * 16 * (space.MAX_SMALL + 1))
    assert len(list(tmp_path.glob("*.seg"))) > space.MAX_SMALL and not store.reclaim()
    store.close()


def test_a_start_reclaims_dropped_copies_but_does_not_revisit_the_waste_around_holes(tmp_path):
    store = opened(tmp_path)
    for (chunk_id, _), place in filled(store, [1000] * 700)[::8]:
        store.drop(chunk_id, place)
    for is_due in (True, False):
        store.close()
        store = opened(tmp_path)
        assert space.GROWTH_RATIO < store.usage().reclaimable / store.usage().live < space.MAX_WASTE_RATIO
        assert store.reclaim() == is_due
    store.close()


@pytest.mark.parametrize("punches", [True, False])
def test_a_workers_chunk_is_kept_although_the_node_has_not_indexed_it_yet(tmp_path, punches):
    store = opened(tmp_path, punches=punches)
    worker = SegmentWriter(tmp_path, "w", SEGMENT, reserve_bytes=0)
    chunks = [(c := chunk(n, 9000), worker.append(*c)) for n in range(40)]
    worker.close()
    *told, (late, place) = chunks
    for (chunk_id, _), location in told:
        store.index.add(chunk_id, location)
        store.drop(chunk_id, location)
    reclaimed(store)
    assert store.find(late[0]) is None and store.read(place, late[0]) == late[1]
    store.index.add(late[0], place)
    reclaimed(store)
    check_held(store, [late])
    store.close()


def test_a_dropped_chunk_does_not_reappear_when_its_writer_dies(tmp_path):
    store = opened(tmp_path)
    worker = SegmentWriter(tmp_path, "w", SEGMENT, reserve_bytes=0)
    chunks = [(c := chunk(n, 9000), worker.append(*c)) for n in range(4)]
    for (chunk_id, _), location in chunks:
        store.index.add(chunk_id, location)
    store.drop(chunks[1][0][0], chunks[1][1])
    os.close(worker._current.fd)  # killed
    store.index.adopt_all("w")
    assert chunks[1][0][0] not in store.index and len(store) == 3
    reclaimed(store)
    store.index.adopt_all("w")
    assert chunks[1][0][0] not in store.index and len(store) == 3
    store.close()


def test_a_bad_copy_is_kept_until_the_chunk_is_stored_elsewhere(tmp_path):
    """It may be the last one, and a person may get something out of it."""
    store = opened(tmp_path)
    (bad, place), *others = filled(store, [20_000] * 9)
    store.forget(bad[0], place)
    for (chunk_id, _), location in others:
        store.drop(chunk_id, location)
    reclaimed(store)
    assert store.read(place, bad[0]) == bad[1]
    again = store.append(*bad)
    reclaimed(store)
    assert not (tmp_path / place.segment).exists() and store.find(bad[0]) == again
    store.close()


def test_a_damaged_chunk_is_reported_and_not_moved(tmp_path):
    store = opened(tmp_path, punches=False)
    chunks = filled(store, [20_000] * 9)
    damaged = []
    store.reclaimer.on_damaged = damaged.append
    (victim, _), place = chunks[4]
    with open(tmp_path / place.segment, "r+b") as file:
        file.seek(place.offset + 5)
        file.write(b"????")
    for (chunk_id, _), location in chunks[:4]:
        store.drop(chunk_id, location)
    reclaimed(store)
    assert damaged == [victim] and store.find(victim) is None
    check_held(store, [c for c, _ in chunks[5:]])
    store.close()


@pytest.mark.parametrize("punches", [True, False])
def test_readers_find_every_chunk_at_any_moment(tmp_path, punches):
    store = opened(tmp_path, punches=punches)
    chunks = filled(store, [3000 + n % 7 * 4000 for n in range(400)])
    lives = [c for n, (c, _) in enumerate(chunks) if n % 3 == 0]
    over = threading.Event()
    wrong = []

    def read(first):
        rounds = 0
        while not over.is_set() or rounds < 2:
            rounds += 1
            for chunk_id, data in lives[first::4]:
                place = store.find(chunk_id)
                try:
                    good = store.read(place, chunk_id) == data
                except ChunkCorrupt:
                    good = store.find(chunk_id) not in (None, place)  # moved: the next look finds it
                if not good:
                    wrong.append((chunk_id, place))

    readers = [threading.Thread(target=read, args=(n,)) for n in range(4)]
    for reader in readers:
        reader.start()
    try:
        for n, ((chunk_id, _), place) in enumerate(chunks):
            if n % 3:
                store.drop(chunk_id, place)
                if n % 50 == 1:
                    store.reclaim()
        reclaimed(store)
    finally:
        over.set()
        for reader in readers:
            reader.join()
    assert not wrong
    store.close()


def test_syncing_a_segment_that_was_just_reclaimed_succeeds(tmp_path):
    """Somebody may have asked for a sync of the old segment just before it went."""
    store = opened(tmp_path, punches=False)
    (kept, place), *others = filled(store, [20_000] * 9)
    for (chunk_id, _), location in others:
        store.drop(chunk_id, location)
    reclaimed(store)
    assert not (tmp_path / place.segment).exists()
    store.sync([place.segment, store.find(kept[0]).segment])
    store.close()


@pytest.mark.parametrize("punches", [True, False])
@pytest.mark.parametrize("kept", [0, 1])
def test_chunks_that_are_dropped_while_their_segment_is_being_reclaimed_are_reclaimed_too(tmp_path, punches, kept):
    """The sweep drops chunks while the reclaimer's thread works. Each moment of that work is tried."""
    for moment in itertools.count():
        store = opened(tmp_path / str(moment), punches=punches)
        chunks = filled(store, [150_000] * 6)
        for (chunk_id, _), place in chunks[:2]:
            store.drop(chunk_id, place)
        calls = itertools.count()

        def pace(_, store=store, late=chunks[2 + kept :], calls=calls, moment=moment):
            if next(calls) == moment:
                for (chunk_id, _), _ in late:
                    store.drop(chunk_id, store.find(chunk_id))

        while store.reclaim(pace):
            pass
        usage = reclaimed(store)  # a drop wakes the reclaimer again
        check_held(store, [c for c, _ in chunks[2 : 2 + kept]])
        store.close()
        assert usage.on_disk <= 1.25 * usage.live + (16 << 10), f"dropped at call {moment} of the pace"
        if next(calls) <= moment:
            break
    assert moment > 3


def test_work_that_is_interrupted_is_finished_later(tmp_path):
    class Stop(Exception):
        pass

    def pace_until(limit):
        count = 0

        def pace(_):
            nonlocal count
            count += 1
            if count > limit:
                raise Stop

        return pace

    for punches in (True, False):
        store = opened(tmp_path / str(punches), punches=punches)
        chunks = filled(store, [50_000] * 60)
        for n, ((chunk_id, _), place) in enumerate(chunks):
            if n % 4:
                store.drop(chunk_id, place)
        limit = 0
        is_over = False
        while not is_over:
            limit += 1
            try:
                while store.reclaim(pace_until(limit)):
                    pass
                is_over = True
            except Stop:
                pass
        assert limit > 5
        usage = reclaimed(store)
        assert usage.on_disk <= 1.25 * usage.live
        check_held(store, [c for n, (c, _) in enumerate(chunks) if not n % 4])
        store.close()


@pytest.fixture
def small_disk(tmp_path):
    """A file system of 16 MiB."""
    mounted = subprocess.run(["mount", "-t", "tmpfs", "-o", "size=16m", "none", str(tmp_path)], capture_output=True)
    if mounted.returncode:
        pytest.skip("needs root: it mounts a tmpfs")
    yield tmp_path
    subprocess.run(["umount", str(tmp_path)], check=True)


@pytest.mark.parametrize("punches", [True, False])
@pytest.mark.parametrize("size", [4096, 60_000])
def test_reclaiming_frees_space_on_a_full_disk(small_disk, size, punches):
    store = SegmentStore(small_disk / "chunks", punches=punches)
    assert store.writer.segment_size == SEGMENT
    chunks = []
    with pytest.raises(StoreFull):
        while True:
            c = chunk(len(chunks), size)
            chunks.append((c, store.append(*c)))
    store.writer.roll()
    store.sync()
    for n, ((chunk_id, _), place) in enumerate(chunks):
        if n % 2:
            store.drop(chunk_id, place)
    usage = reclaimed(store)
    assert usage.on_disk <= 1.25 * usage.live
    check_held(store, [c for c, _ in chunks[::2]])
    filled(store, [size] * (len(chunks) * 4 // 10), first=100_000)
    store.close()


def test_a_hint_that_finds_no_space_is_written_later(tmp_path, monkeypatch):
    store = opened(tmp_path)
    chunks = filled(store, [50_000] * 19)
    for (chunk_id, _), place in chunks[3:12]:
        store.drop(chunk_id, place)
    real = files.write_hint
    refusals = []

    def write_hint(directory, segment, hint):
        if not refusals:
            refusals.append(segment)
            raise OSError(28, "No space left on device")
        real(directory, segment, hint)

    monkeypatch.setattr(files, "write_hint", write_hint)
    reclaimed(store)
    assert refusals and len(ChunkIndex(tmp_path)) == 10
    store.close()


def test_hints_without_a_segment_are_cleared_away(tmp_path):
    store = opened(tmp_path)
    filled(store, [500])
    store.close()
    (segment,) = tmp_path.glob("*.seg")
    segment.unlink()
    (tmp_path / "notes.hint").write_text("mine")
    store = opened(tmp_path)
    assert [path.name for path in tmp_path.glob("*.hint")] == ["notes.hint"]
    assert len(store) == 0 and not store.index.problems
    store.close()


def test_a_reclaimed_range_leaves_a_gap_record_that_is_not_indexed(tmp_path):
    store = opened(tmp_path)
    chunks = filled(store, [30_000] * 20)
    for (chunk_id, _), place in chunks[5:15]:
        store.drop(chunk_id, place)
    reclaimed(store)
    store.close()
    place = chunks[5][1]
    content = (tmp_path / place.segment).read_bytes()
    codec = format.RecordCodec(format.parse_segment_header(content, ""))
    gap = codec.parse(content[place.offset - format.RECORD_HEADER :], place.offset - format.RECORD_HEADER)
    assert gap.chunk_id == format.GAP and gap.end == chunks[15][1].offset - format.RECORD_HEADER
    # Programs that do not know gaps take them for chunks when they scan, and name them in the hint file that they make.
    (path,) = tmp_path.glob("*.hint")
    hint = format.parse_hint(path.read_bytes())
    path.write_bytes(
        format.pack_hint(
            hint._replace(entries=bytes(hint.entries) + format.pack_entry(gap.chunk_id, gap.offset, gap.length))
        )
    )
    assert len(ChunkIndex(tmp_path)) == 10


@pytest.mark.parametrize("was_punched", [False, True])
def test_btrfs_gets_its_space_back_by_copying_also_where_holes_were_punched(tmp_path, monkeypatch, was_punched):
    monkeypatch.setattr(file_system, "_kind", lambda _: file_system.XFS if was_punched else file_system.BTRFS)
    with closing(SegmentStore(tmp_path)) as store:
        chunks = filled(store, [1 << 20] * 16)
        for (chunk_id, _), place in chunks[1:-1]:
            store.drop(chunk_id, place)
        reclaimed(store)
    segment = tmp_path / chunks[0][1].segment
    assert segment.exists() == was_punched
    monkeypatch.setattr(file_system, "_kind", lambda _: file_system.BTRFS)
    with closing(SegmentStore(tmp_path)) as store:
        reclaimed(store)
        check_held(store, [chunks[0][0], chunks[-1][0]])
    assert not segment.exists()
