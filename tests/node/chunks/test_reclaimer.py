"""Dropped chunks' space comes back by itself, open segments included; an idle node is left alone."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
import trio
import trio.testing
from blake3 import blake3

from raftmft.node.chunks import reclaimer as module
from raftmft.node.chunks.reclaimer import Reclaimer, ReclaimThrottle
from raftmft.store.disk import SegmentStore
from raftmft.store.writer import SegmentWriter
from raftmft.wire.worker.chunks import TidySegment
from tests.support.steady_clock import steady_clock  # noqa: F401
from tests.support.store.waiting import until

pytestmark = pytest.mark.slow

MIB = 1 << 20


def content(seed: int, size: int = MIB) -> tuple[bytes, bytes]:
    data = blake3(seed.to_bytes(8, "big")).digest(size)
    return blake3(data).digest(), data


class Worker:
    """Answers as a session worker does, by a writer of its own."""

    def __init__(self, folder, name="w"):
        self.name = name
        self.number = 1
        self.link = self
        self.writer = SegmentWriter(folder, name, 64 * MIB, reserve_bytes=0)
        self.asked: list[bool] = []

    async def request(self, message):
        assert isinstance(message, TidySegment)
        self.asked.append(message.finish)
        if message.finish:
            self.writer.roll()
            self.writer.sync()
        else:
            self.writer.trim()


@pytest.fixture
def world(tmp_path):
    store = SegmentStore(tmp_path, "node", 64 * MIB, reserve_bytes=0)
    worker = Worker(tmp_path)
    damaged: list[bytes] = []
    uploads: set[int] = set()
    reclaimer = Reclaimer(
        store, lambda: [worker], lambda name: set(uploads), lambda: 0.0, damaged.append, idle_s=0.3, settle_s=0.01
    )
    yield SimpleNamespace(store=store, worker=worker, damaged=damaged, uploads=uploads, reclaimer=reclaimer)
    store.close()
    worker.writer.close()


async def test_space_in_open_segments_is_reclaimed_once_writes_stop(world):
    store = world.store
    worker = world.worker
    chunks = []
    for n in range(12):
        chunk_id, data = content(n)
        place = worker.writer.append(chunk_id, data) if n % 2 else store.append(chunk_id, data)
        store.index.add(chunk_id, place)
        chunks.append((chunk_id, data, place))
    worker.writer.sync()
    store.sync()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(world.reclaimer.run)
        for chunk_id, _, place in chunks[:9]:
            store.drop(chunk_id, place)
        await until(lambda: store.usage().on_disk <= 3.25 * MIB)
        assert worker.asked == [True]
        for chunk_id, data, _ in chunks[9:]:
            assert store.read(store.find(chunk_id), chunk_id) == data
        nursery.cancel_scope.cancel()


async def test_preallocated_space_is_released_without_closing_the_segment(world, monkeypatch):
    store = world.store
    worker = world.worker
    chunk_id, data = content(1, 1000)
    store.index.add(chunk_id, worker.writer.append(chunk_id, data))
    store.append(*content(2, 1000))
    assert store.usage().on_disk > 20 * MIB
    async with trio.open_nursery() as nursery:
        nursery.start_soon(world.reclaimer.run)
        await until(lambda: store.usage().on_disk < 64 << 10)
        assert worker.asked == [False]
        place = worker.writer.append(*content(3, 1000))
        assert place.segment == store.find(chunk_id).segment, "the segment goes on"
        world.reclaimer.stored()
        await until(lambda: len(worker.asked) == 2 and store.usage().on_disk < 64 << 10)
        nursery.cancel_scope.cancel()


async def test_no_timer_remains_after_preallocated_space_is_released(world, monkeypatch, nursery):
    released = trio.Event()

    def end_round():
        if world.store.usage().on_disk < 64 << 10:
            released.set()

    monkeypatch.setattr(module, "note_run", end_round)
    world.store.append(*content(1, 1000))
    nursery.start_soon(world.reclaimer.run)
    await until(released.is_set)
    await trio.testing.wait_all_tasks_blocked()
    assert trio.lowlevel.current_statistics().seconds_to_next_deadline == float("inf")


async def test_unreported_chunks_are_deleted_after_their_upload_ends(world):
    """A session that is cut off leaves chunks that were appended, and of which the node hears nothing."""
    store = world.store
    worker = world.worker
    uploads = world.uploads
    uploads.add(7)
    untold = [worker.writer.append(*content(n)) for n in range(4)]
    kept_id, kept = content(9, 1000)
    store.index.add(kept_id, worker.writer.append(kept_id, kept))
    worker.writer.roll()
    worker.writer.sync()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(world.reclaimer.run)
        await until(lambda: store.reclaimer._unsettled)
        assert all(store.read(place) for place in untold)
        uploads.clear()
        uploads.add(8)  # it began later, and appends to other segments
        world.reclaimer.stored()
        await until(lambda: store.usage().on_disk < 64 << 10)
        assert store.read(store.find(kept_id), kept_id) == kept
        nursery.cancel_scope.cancel()


async def test_damaged_chunks_are_reported_to_the_repairer(world):
    store = world.store
    store.reclaimer._punches = False
    places = [(content(n)[0], store.append(*content(n))) for n in range(4)]
    store.tidy(finish=True)
    with open(f"{store.directory}/{places[0][1].segment}", "r+b") as file:
        file.seek(places[0][1].offset)
        file.write(b"????")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(world.reclaimer.run)
        store.drop(*places[1])
        await until(lambda: world.damaged == [places[0][0]])
        nursery.cancel_scope.cancel()


async def test_reclaiming_is_rate_limited_and_can_be_cancelled(monkeypatch):
    slept = []
    clock = SimpleNamespace(now=100.0)
    monkeypatch.setattr(
        module,
        "time",
        SimpleNamespace(
            monotonic=lambda: clock.now,
            thread_time=lambda: 0.0,
            sleep=lambda s: (slept.append(s), setattr(clock, "now", clock.now + s)),
        ),
    )
    for is_busy, expected in ((False, 10.0), (True, 10.0 * module.BUSY_FACTOR)):
        slept.clear()
        pace = ReclaimThrottle(lambda is_busy=is_busy: is_busy)

        def work(pace=pace):
            for _ in range(500):
                pace(MIB)

        await trio.to_thread.run_sync(work)
        assert expected - 1 < sum(slept) <= expected
    with trio.CancelScope() as scope:
        scope.cancel()
        await trio.to_thread.run_sync(work)
    assert scope.cancelled_caught
