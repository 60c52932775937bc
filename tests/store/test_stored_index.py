"""The index on disk: it agrees with the segments after any crash or damage, and its costs do not follow its size."""

from __future__ import annotations

import errno
import itertools
import os
import random
import shutil
import sys
import threading
import tracemalloc
from contextlib import closing, suppress
from functools import partial
from itertools import product
from types import SimpleNamespace

import pytest
import trio

from raftmft.node.chunks.index_keeper import keep_index
from raftmft.store import checkpoints, files, format, index_files, runs, space, table, walk, writer
from raftmft.store.disk import SegmentStore
from raftmft.store.errors import IndexDamaged, StoreFull
from raftmft.store.format import Location
from raftmft.store.index import PROGRESS_EVERY_S, ChunkIndex
from raftmft.store.segment_table import SegmentTable
from tests.support.store.chunks import check_held, chunk, filled, opened, reclaimed, written
from tests.support.store.power_cuts import PowerCuts
from tests.support.store.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.contract("guarantees")]

BUFFERED = 32


@pytest.fixture(autouse=True)
def small_buffer(monkeypatch):
    monkeypatch.setattr(checkpoints, "BUFFERED", BUFFERED)
    monkeypatch.setattr(runs, "PAGE_BLOCKS", 1)


def calls_of(monkeypatch, owner, name):
    """Returns a list that collects the arguments of each call."""
    calls = []
    real = getattr(owner, name)
    monkeypatch.setattr(owner, name, lambda *values, **named: calls.append(values) or real(*values, **named))
    return calls


def flip(path, at):
    content = bytearray(path.read_bytes())
    content[at] ^= 1
    path.write_bytes(content)


@pytest.mark.parametrize("seed", range(3))
def test_the_index_matches_a_model_through_merges_failed_writes_and_restarts(tmp_path, monkeypatch, seed):
    chance = random.Random(seed)
    stored = index_files.IndexFiles(str(tmp_path))
    monkeypatch.setattr(runs, "MAX_FILTERED", 4 * BUFFERED)
    index = checkpoints.StoredTable(stored)
    pwrite = os.pwrite
    index.on_due = lambda: None
    model = {chance.choice([bytes(4), b"\xff" * 4, chance.randbytes(4)]) + chance.randbytes(28): [] for _ in range(150)}
    offsets = iter(range(80, 1 << 30, 8))
    ids = sorted(model)

    def change():
        chunk_id = chance.choice(ids)
        kind = chance.random()
        places = model[chunk_id]
        new = Location(f"w-{chance.randrange(9):06}.seg", next(offsets), chance.randint(1, 99))
        if kind < 0.6 or not places:
            assert index.add(chunk_id, new) == (not places)
            places.append(new)
        elif kind < 0.8:
            assert index.give_up(chunk_id, places.pop(chance.randrange(len(places))))
        elif kind < 0.99:
            assert index.move(chunk_id, places[0], new)
            places[0] = new
        else:
            index.gone(new.segment)
            for others in model.values():
                others[:] = [place for place in others if place.segment != new.segment]
        assert index.all(chunk_id) == places and index.get_many([chunk_id]) == (places[:1] or [None])

    def busy_disk(*arguments):
        if chance.random() < 0.3:
            change()  # as another thread would, during a checkpoint or merge
        if chance.random() < 0.02:
            raise OSError(errno.ENOSPC, "No space left on device")
        return pwrite(*arguments)

    monkeypatch.setattr(os, "pwrite", busy_disk)
    for step in range(1, 801):
        change()
        with suppress(StoreFull):
            index.maintain()
            if not step % 50:
                while index._unlogged:
                    index.sync()
                index._open(stored)
                assert {chunk_id: index.all(chunk_id) for chunk_id in ids} == model
                assert index.get_many(ids) == list(map(index.get, ids))
    held = [chunk_id for chunk_id in ids if model[chunk_id]]
    assert list(index.ids()) == held and index.ids_after(held[9], 50) == held[10:60]
    assert list(index.ids(200)) == sorted(held, key=lambda chunk_id: chunk_id[0] < 200)
    assert list(index.repeated()) == [chunk_id for chunk_id in ids if model[chunk_id][1:]]
    assert len(index) == sum(map(len, model.values()))
    assert index.live_bytes() == sum(format.record_size(one.length) for places in model.values() for one in places)


def store_under_cuts(tmp_path, monkeypatch, caplog):
    """Stores and drops chunks through checkpoints and a merge, and opens what each power cut leaves."""
    monkeypatch.setattr(checkpoints, "BUFFERED", 4)
    monkeypatch.setattr(writer, "PREALLOCATE_STEP", 4096)
    store = opened(tmp_path / "chunks")
    durable = set()
    dropped = set()

    def check(left):
        with closing(opened(left)) as after:
            held = set(after.index.ids())
            assert "rebuilding" not in caplog.text, "the index was damaged"
            assert durable <= held and len(after) == len(held)
            assert held <= set(ChunkIndex(left).ids()), "a lost chunk is indexed"
            assert not held & dropped, "a dropped chunk is back"

    with monkeypatch.context() as patch:
        PowerCuts(patch, tmp_path / "chunks", tmp_path / "left", check)
        for first in range(0, 18, 6):
            (victim, place), *others = filled(store, [50] * 6, first)
            durable.update(chunk_id for (chunk_id, _), _ in others)
            store.drop(victim[0], place)
            store.index.sync()
            dropped.add(victim[0])
    store.close()


def test_the_index_survives_a_power_cut_at_any_step(tmp_path, monkeypatch, caplog):
    store_under_cuts(tmp_path, monkeypatch, caplog)


@pytest.mark.parametrize(
    ("module", "call", "symptom"),
    [(runs, "fsync", "was damaged"), (index_files, "fsync", "was damaged"), (index_files, "fdatasync", "is back")],
)
def test_the_crash_test_detects_a_missing_sync(tmp_path, monkeypatch, caplog, module, call, symptom):
    class Hasty:
        def __getattr__(self, name):
            return (lambda fd: None) if name == call else getattr(os, name)

    monkeypatch.setattr(module, "os", Hasty())
    with pytest.raises(AssertionError, match=symptom):
        store_under_cuts(tmp_path, monkeypatch, caplog)


def test_the_crash_test_detects_an_index_that_trusts_an_unfinished_segment(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(ChunkIndex, "_is_sealed", lambda self, segment: self.copy_count(segment) > 0)
    with pytest.raises(AssertionError, match="a lost chunk is indexed"):
        store_under_cuts(tmp_path, monkeypatch, caplog)


def test_damage_to_any_file_of_the_index_loses_no_chunk(tmp_path):
    with closing(opened(tmp_path / "whole")) as store:
        chunks = [one for one, _ in filled(store, [50] * (BUFFERED + 9))]
    names = [path.name for path in tmp_path.glob("whole/index.*")]
    harms = [os.unlink, lambda path: os.truncate(path, 30), *(partial(flip, at=at) for at in (11, 70, -9))]
    stops = 0
    for number, (name, harm) in enumerate(product(names, harms)):
        folder = shutil.copytree(tmp_path / "whole", tmp_path / str(number))
        harm(folder / name)
        try:
            check_held(opened(folder), chunks)
        except IndexDamaged:
            stops += 1
        with closing(opened(folder)) as store:
            check_held(store, chunks)
            assert len(store) == len(chunks)
    assert (len(names), stops) == (3, 1), "only a damaged block is found after the start"


@pytest.mark.parametrize("punches", [True, False])
def test_a_chunk_that_the_index_has_silently_lost_is_not_reclaimed(tmp_path, monkeypatch, punches):
    with closing(opened(tmp_path, punches=punches)) as store:
        store.reclaimer.is_settled = lambda segment: True
        ((victim, data), place), *others = filled(store, [9000] * 40)
        for (chunk_id, _), location in others[1:]:
            store.drop(chunk_id, location)
        find = runs.IndexRun.find
        monkeypatch.setattr(
            runs.IndexRun, "find", lambda run, key, prefix: b"" if key == victim else find(run, key, prefix)
        )
        assert store.find(victim) is None
        reclaimed(store)
        assert store.read(place, victim) == data


def test_garbage_is_remembered_unless_an_earlier_version_may_have_used_it_again(tmp_path):
    with closing(opened(tmp_path)) as store:
        ((one, place),) = filled(store, [50_000])
        store.drop(one[0], place)
    with closing(opened(tmp_path)) as store:
        assert len(store) == 0
    names = set(os.listdir(tmp_path))
    for name in names:  # what 0.3.0 does when it starts
        segment = name.removesuffix(".tmp").removesuffix(".hint") + ".seg"
        if ".hint" in name and segment not in names and format.parse_segment_name(segment):
            os.unlink(tmp_path / name)
    with closing(opened(tmp_path)) as store:
        reclaimed(store)
        check_held(store, [one])


def test_a_segment_that_has_disappeared_is_reported_as_a_loss_unless_it_was_reclaimed(tmp_path):
    store = opened(tmp_path)
    losses = []
    ((chunk_id, _), place), (_, other) = filled(store, [20]) + filled(store, [20], first=1)
    store.index.sync()
    store.drop(chunk_id, place)
    reclaimed(store)
    assert len(opened(tmp_path, on_lost=lambda: losses.append(1))) == 1 and not losses
    os.unlink(tmp_path / other.segment)
    assert len(opened(tmp_path, on_lost=lambda: losses.append(1))) == 0 and losses


def test_a_build_resumes_after_a_kill_and_a_later_start_reads_only_new_segments(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(writer, "MAX_CHUNKS", BUFFERED)
    monkeypatch.setattr(
        "raftmft.store.index.time", SimpleNamespace(monotonic=itertools.count(0, PROGRESS_EVERY_S).__next__)
    )
    caplog.set_level("INFO")
    chunks = [chunk(number, 20) for number in range(10 * BUFFERED)]
    written(tmp_path, chunks=chunks)
    adopt = ChunkIndex.adopt
    with monkeypatch.context() as patch, pytest.raises(SystemExit):
        patch.setattr(ChunkIndex, "adopt", lambda self, name: sys.exit() if "8" in name else adopt(self, name))
        opened(tmp_path)
    adopted = calls_of(monkeypatch, ChunkIndex, "adopt")
    opened(tmp_path)
    assert len(adopted) == 4 and "3 of 4 segments read" in caplog.text
    written(tmp_path, "new", chunks=[chunk(999, 20)])
    with closing(opened(tmp_path)) as store:
        assert len(adopted) == 5 and len(store) == len(chunks) + 1
        check_held(store, chunks)


def test_on_a_full_disk_the_buffer_is_bounded_and_deleting_frees_space(tmp_path, monkeypatch):
    def no_space(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    store = opened(tmp_path)
    old = filled(store, [20_000] * 2 * BUFFERED)
    with monkeypatch.context() as patch:
        patch.setattr(files, "pwrite_all", no_space)
        with pytest.raises(StoreFull, match="chunk index"):
            filled(store, [20] * 3 * BUFFERED, first=1000)
        before = store.usage().on_disk
        with pytest.raises(StoreFull, match="chunk index"):
            for (chunk_id, _), place in old:
                store.drop(chunk_id, place)
        assert reclaimed(store).on_disk < before - 19_000 * BUFFERED
        assert store.index._buffered == 3 * BUFFERED and len(list(tmp_path.glob("index.*.*"))) == 2
    filled(store, [20], first=2000)
    store.close()
    assert list(opened(tmp_path).index.ids()) == list(store.index.ids())


def test_batches_are_accepted_when_the_index_writer_falls_behind(tmp_path):
    with closing(opened(tmp_path)) as store:
        store.index.on_due = lambda: None
        for first in range(0, 4 * BUFFERED, 8):
            store.append_many([chunk(first + number, 20) for number in range(8)])
        assert len(store) == 4 * BUFFERED


def test_newly_stored_chunks_are_listed_until_their_check_is_durable(tmp_path, monkeypatch):
    store = opened(tmp_path)
    ids = [chunk_id for (chunk_id, _), _ in filled(store, [20] * 50)]
    assert store.index.stored_since(0, 10) == (ids[:10], 10)
    store.index.mark_checked(10)
    store.index.sync()
    store.drop(ids[10], store.find(ids[10]))
    store.index.mark_checked(20)
    ids += [chunk_id for (chunk_id, _), _ in filled(store, [20], first=50)]
    with closing(opened(tmp_path)) as store:  # after a kill
        assert store.index.stored_since(store.index.checked, 99) == (ids[10:], 51)
        monkeypatch.setattr(table, "MAX_ARRIVALS", 41)
        filled(store, [20], first=51)
        assert store.index.stored_since(store.index.checked, 99) is None


def test_bytes_written_and_blocks_read_hardly_grow_and_deleting_shrinks_the_index(tmp_path, monkeypatch):
    monkeypatch.setattr(checkpoints, "BUFFERED", 64)
    index = ChunkIndex(tmp_path, persistent=True)
    chance = random.Random(1)
    writes = calls_of(monkeypatch, files, "pwrite_all")
    copies = []
    per_chunk = []
    for size in (400, 4000):
        while len(copies) < size:
            copies.append((chance.randbytes(32), Location("w-000001.seg", 80 * len(copies), 20)))
            index.add(*copies[-1])
            index.mark_checked(index.position)
        per_chunk.append(sum(len(data) for _, data, _ in writes) / size)
    assert per_chunk[1] <= 2 * per_chunk[0]
    reads = calls_of(monkeypatch, os, "pread")
    assert index.get(copies[0][0]) and len(reads) <= 9 and all(length < 4096 for _, length, _ in reads)
    ids = [chunk_id for chunk_id, _ in copies[:1000]]
    assert len(index._runs) >= 6
    for some, most_reads in ((ids, 1400), (sorted(ids), 200), ([chunk_id[::-1] for chunk_id in ids], 400)):
        reads.clear()
        index.get_many(some)
        assert len(reads) <= most_reads
    for copy in copies:
        index.discard(*copy)
    while index.maintain():
        pass
    assert not list(tmp_path.glob("index.*.run"))


def test_reclaiming_and_scrubbing_one_segment_do_not_visit_the_others(tmp_path, monkeypatch):
    monkeypatch.setattr(space, "SMALL_RATIO", 0)
    monkeypatch.setattr(checkpoints, "BUFFERED", 1000)
    visits = []
    for count in (4, 40):
        with closing(opened(tmp_path / str(count))) as store, monkeypatch.context() as patch:
            ((chunk_id, _), place), *_ = [one for number in range(count) for one in filled(store, [20], number)]
            reclaimed(store)
            store.index.sync()
            for owner, name in ((os, "listdir"), (os, "scandir"), (runs, "page")):
                patch.setattr(owner, name, None)
            rows, stats = calls_of(patch, SegmentTable, "row"), calls_of(patch, os, "stat")
            store.drop(chunk_id, place)
            reclaimed(store)
            assert len(list(walk.copies(store.index, store.directory, store.append(*chunk(99)).segment))) == 1
            visits.append((len(rows), len(stats), os.path.exists(f"{store.directory}/{place.segment}")))
    assert visits[0] == visits[1] and not visits[0][2]


def test_much_scattered_garbage_is_reclaimed_although_it_frees_little(tmp_path, monkeypatch):
    monkeypatch.setattr(space, "MAX_GARBAGE", 2)
    with closing(opened(tmp_path)) as store:
        for (chunk_id, _), place in filled(store, [20] * 9)[:3]:
            store.drop(chunk_id, place)
        reclaimed(store)
        assert (store.index.garbage_count, len(store)) == (0, 6)


def test_a_segment_takes_less_than_200_bytes_of_memory():
    tracemalloc.start()
    segments = SegmentTable()
    for number in range(2000):
        segments.row(format.segment_name("worker18c0ffee12345678x1", number), create=True)
    used, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert used < 200 * 2000


async def test_the_keeper_writes_in_a_thread_and_stops_the_node_when_the_index_is_damaged(tmp_path, monkeypatch):
    store = SegmentStore(tmp_path, reserve_bytes=0)
    threads = set()
    fsync = os.fsync
    monkeypatch.setattr(os, "fsync", lambda fd: threads.add(threading.current_thread()) or fsync(fd))

    async def keep():
        with pytest.raises(IndexDamaged, match="restart the node to rebuild it"):
            await keep_index(store.index)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(keep)
        await until(lambda: store.index.on_due)
        for number in range(BUFFERED + 1):
            store.append(*chunk(number, 20))
        await until(lambda: store.index._runs)
        flip(next(tmp_path.glob("index.*.run")), 70)
        with pytest.raises(IndexDamaged):
            store.find(chunk(0, 20)[0])
    assert threading.current_thread() not in threads and not (tmp_path / index_files.ROOT).exists()
    store.writer.close()
