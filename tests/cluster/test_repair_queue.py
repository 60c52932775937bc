"""The repair queue is counted in advance, survives a restart, and is fetched in batches within a budget."""

from __future__ import annotations

import os

import pytest
import trio
from blake3 import blake3

from raftmft.cluster import repair_intake, repair_pipeline, repair_queue, repairer
from raftmft.cluster.repair_marker import Marker
from raftmft.cluster.repair_pipeline import RateBudget
from raftmft.core.manifest import CHUNK_SIZE
from raftmft.wire import peer
from tests.support.peers.peer_nodes import cluster_of, until
from tests.support.peers.repair_world import World
from tests.support.steady_clock import steady_clock  # noqa: F401
from tests.support.task_steps import StepMeter

pytestmark = [pytest.mark.slow, pytest.mark.contract("guarantees")]


@pytest.fixture
async def world(tmp_path, nursery):
    world = World(tmp_path)
    await nursery.start(world.local_chunks.run)
    return world


class Gate:
    """Lets the chunks that others give through one by one."""

    def __init__(self, world) -> None:
        self.get = world.get
        self.limit = trio.Semaphore(0)

    async def __call__(self, member, chunk_id):
        await self.limit.acquire()
        return await self.get(member, chunk_id)


async def test_the_backlog_is_counted_in_advance_and_shrinks_as_chunks_arrive(world, nursery, monkeypatch):
    monkeypatch.setattr(repair_queue, "BLOCK_CHUNKS", 7)
    here = world.publish_small(3)
    for chunk_id in here:
        world.storage.append(chunk_id, world.remote[chunk_id])
    for _ in range(20):
        world.publish_small(2)
    gate = Gate(world)
    world.fetcher._get_from = gate
    nursery.start_soon(world.repairer.look, world.applied)
    await until(lambda: world.repairer.age_s > 0)
    assert world.repairer.lacking_bytes == 40 * CHUNK_SIZE and world.repairer.lacking == 40
    for left in reversed(range(40)):
        gate.limit.release()
        await until(lambda left=left: world.repairer.lacking == left)
    await until(lambda: world.repairer.repaired_through == world.applied)
    assert (world.repairer.age_s, world.repairer.lacking_bytes, world.repairer.lacking) == (0, 0, 0)


async def test_the_backlog_of_a_large_file_is_counted_from_its_index_chunk(world, nursery):
    ids, index_id = world.publish_large(600)
    world.owned = lambda chunk_id: chunk_id != index_id and chunk_id[0] < 128
    gate = Gate(world)
    world.fetcher._get_from = gate
    nursery.start_soon(world.repairer.look, world.applied)
    gate.limit.release()  # the index chunk
    mine = sum(chunk_id[0] < 128 for chunk_id in ids)
    await until(lambda: world.repairer.lacking == mine)


async def test_a_chunk_that_no_member_has_is_counted_once(world):
    lost = world.publish_small(5)
    for chunk_id in lost[:2]:
        del world.remote[chunk_id]
    await world.repairer.look(world.applied)
    assert (world.repairer.missing, world.repairer.lacking) == (2, 2)


async def test_the_backlog_is_recounted_after_a_placement_change(world, nursery):
    world.owned = lambda chunk_id: False
    world.publish_small(4)
    await world.repairer.look(world.applied)
    assert world.repairer.lacking == 0
    world.owned = lambda chunk_id: True
    world.placement = 2
    world.fetcher._get_from = Gate(world)
    nursery.start_soon(world.repairer.look, world.applied)
    await until(lambda: world.repairer.lacking == 4)


def restart(world) -> StepMeter:
    """Cuts the power, and returns a meter of the references that are read afterward."""
    world.storage.chunks = {chunk_id: world.storage.chunks[chunk_id] for chunk_id in world.storage.survivors()}
    meter = StepMeter()
    world.since = meter.counting(world.since, len)
    world.repairer = world.make()
    return meter


@pytest.fixture
def small_steps(world, monkeypatch):
    monkeypatch.setattr(repair_queue, "MAX_PEEKED_BLOCKS", 1)
    for name, value in {"PAGE": 50, "SAMPLES": 1, "SAMPLE_REFERENCES": 1}.items():
        monkeypatch.setattr(repairer, name, value)
    world.times["save_every_s"] = 0
    world.repairer = world.make()


async def interrupt(world, condition) -> None:
    with trio.CancelScope() as scope:
        await world.repairer.look(world.applied, lambda: condition() and scope.cancel())
    assert scope.cancelled_caught


@pytest.mark.parametrize(("queued", "fetched", "most_read"), [(150, 0, 70), (0, 1, 20), (0, 120, 20)])
async def test_repair_resumes_after_a_power_cut(world, small_steps, queued, fetched, most_read):
    ids = world.publish_tiny(200)
    await interrupt(world, lambda: world.repairer.lacking >= queued and world.repairer.repaired >= fetched)
    references = restart(world)
    await world.repairer.look(world.applied)
    assert world.storage.survivors() == set(ids) and world.repairer.repaired_through == 200
    assert references.total <= most_read and not world.path.with_name("queue").exists()


@pytest.mark.parametrize("change", ["loss", "placement", "head", "4"])
async def test_saved_progress_is_discarded_if_it_is_outdated_or_damaged(world, small_steps, change):
    ids = world.publish_tiny(200)
    Marker(world.path).reset()
    await interrupt(world, lambda: world.repairer.repaired > 100)
    del world.storage.chunks[ids[7]]
    if change == "loss":
        Marker(world.path).reset()
    elif change == "placement":
        world.placement += 1
    else:
        path = world.path.with_name("queue") / change
        path.write_bytes(path.read_bytes()[:-44])
    restart(world)
    while not world.repairer.caught_up:
        assert world.repairer.repaired_through == 0
        await world.repairer.look(world.applied)
    assert world.storage.survivors() == set(ids)


@pytest.mark.parametrize("files", [500, 5000])
async def test_a_restart_reads_a_bounded_sample_although_an_old_chunk_is_lost(world, files):
    del world.remote[world.publish_tiny(files)[0]]
    await world.repairer.look(world.applied)
    assert len(world.batches) == -(-files // peer.MAX_GET_MANY)
    references = restart(world)
    await world.repairer.look(world.applied)
    assert (world.repairer.missing, world.repairer.repaired_through) == (1, 0) and references.total < 400


async def test_an_older_image_of_the_disk_is_noticed_at_the_start(world):
    ids = world.publish_tiny(1000)
    await world.repairer.look(world.applied)
    del world.storage.chunks[ids[-1]]
    restart(world)
    await world.repairer.look(world.applied)
    assert world.storage.survivors() == set(ids)


async def test_a_queue_that_cannot_be_saved_is_drained_before_it_grows(world, small_steps, monkeypatch):
    monkeypatch.setattr(repair_queue, "MAX_UNSAVED_CHUNKS", 60)
    world.path.with_name("queue").touch()
    ids = world.publish_tiny(500)
    lengths = []
    await world.repairer.look(world.applied, lambda: lengths.append(world.repairer.lacking))
    assert world.storage.survivors() == set(ids) and max(lengths) <= 150


async def test_a_file_that_is_deleted_while_it_is_queued_is_not_missing(world):
    ids = world.publish_tiny(3)
    await interrupt(world, lambda: world.repairer.lacking)
    del world.published[1], world.remote[ids[1]]
    await world.repairer.look(world.applied)
    assert (world.repairer.lacking, world.repairer.repaired_through) == (0, 3)


async def test_the_walk_continues_while_copies_are_counted_and_an_abandoned_request_is_repeated(world, monkeypatch):
    monkeypatch.setattr(repair_intake, "MAX_ASKED", 10)
    monkeypatch.setattr(repairer, "PAGE", 10)
    ids = world.publish_tiny(100)
    unanswered = []
    with monkeypatch.context() as patch, trio.CancelScope() as scope:
        patch.setattr(world.repairer._intake, "_copies", lambda some: unanswered.append(some) or trio.sleep_forever())
        async with trio.open_nursery() as nursery:
            nursery.start_soon(world.repairer.look, world.applied)
            await until(lambda: len(unanswered) == repair_intake.MAX_REQUESTS)
            scope.cancel()
    assert world.repairer.lacking == 30
    await world.repairer.look(world.applied)
    assert world.storage.survivors() == set(ids) and world.repairer.lacking == 0


@pytest.mark.parametrize(("rate", "is_busy", "seconds"), [(0, False, 2), (0, True, 6), (256 * 50 // 2, False, 31)])
async def test_batches_share_round_trips_within_the_budget(world, autojump_clock, monkeypatch, rate, is_busy, seconds):
    async def run_sync(work, *args):
        return work(*args)

    async def distant(member, ids):
        await trio.sleep(1)
        return await world.get_many(member, ids)

    monkeypatch.setattr(trio.to_thread, "run_sync", run_sync)
    monkeypatch.setattr(repair_queue, "BLOCK_CHUNKS", 1024)
    world.fetcher._get_many = distant
    world.times.update(budget=RateBudget(lambda: rate), is_busy=lambda: is_busy)
    ids = world.publish_tiny(2 * repair_pipeline.MAX_BATCHES * peer.MAX_GET_MANY)
    await world.make().look(world.applied)
    assert world.storage.survivors() == set(ids) and trio.current_time() == pytest.approx(seconds)


@pytest.mark.parametrize("fault", ["none", "damaged", "lies", "hangs", "too large"])
async def test_a_batch_is_fetched_despite_a_faulty_first_member(tmp_path, monkeypatch, fault):
    contents = [os.urandom(300_000 if fault == "too large" else 100) for _ in range(6)]
    chunks = {blake3(data).digest(): data for data in contents}
    lost, rare, *common = chunks
    async with cluster_of(tmp_path, "n1", "n2", "n3") as cluster:
        n1, n2, n3 = cluster.nodes.values()
        for node, ids in ((n2, common), (n3, [rare, *common])):
            for chunk_id in ids:
                node.storage.append(chunk_id, chunks[chunk_id])
        if fault == "damaged":
            n2.storage.damage(common[1])
        elif fault == "lies":
            n2.storage.read = lambda *_: b"lies"
            n2.storage.read_many = lambda places: [b"lies"] * len(places)
        elif fault == "hangs":
            n1.fetcher.batch_timeout_s = 0.05
            n2.server.find_many = lambda _: trio.sleep_forever()
        pipeline = repair_pipeline.RepairPipeline(n1.local_chunks, n1.fetcher, RateBudget(), lambda: False)
        assert await pipeline.fetch(dict.fromkeys(chunks, 100), lambda: False) == {lost}
        assert {data for _, data in n1.storage.chunks.values()} == set(contents[1:])
        assert (len(n1.damaged), len(n2.damaged)) == {"lies": (4, 0), "damaged": (0, 1)}.get(fault, (0, 0))


@pytest.mark.parametrize("body", [b"\0", b"\0\0\0\2a", bytes(12)])
def test_a_malformed_batch_is_refused(body):
    with pytest.raises(peer.FrameError):
        peer.decode_chunks(body, 2)
