"""What this member still has to fetch is known before it is fetched, and becomes less with each chunk that comes."""

from __future__ import annotations

import pytest
import trio
import trio.testing
from peer_nodes import until
from test_repairer import World

from raftmft.cluster import repair_backlog as shortfall_module
from raftmft.cluster.repair_backlog import RepairBacklog
from raftmft.core.manifest import CHUNK_SIZE
from tests.sim.steady import steady_clock  # noqa: F401


@pytest.fixture
async def world(tmp_path, nursery):
    world = World(tmp_path)
    await nursery.start(world.local_chunks.run)
    nursery.start_soon(world.repairer.shortfall.run)
    return world


class Gate:
    """Lets the chunks that others give through one by one."""

    def __init__(self, world) -> None:
        self.get, self.limit = world.get, trio.Semaphore(0)

    async def __call__(self, member, chunk_id):
        await self.limit.acquire()
        return await self.get(member, chunk_id)


async def test_all_that_is_to_come_is_counted_and_taken_off_as_it_comes(world, nursery, monkeypatch):
    monkeypatch.setattr(shortfall_module, "GROUP_CHUNKS", 7)
    here = world.publish_small(3)
    for chunk_id in here:
        world.storage.append(chunk_id, world.remote[chunk_id])
    for _ in range(20):
        world.publish_small(2)
    gate = Gate(world)
    world.fetcher._get_from = gate
    shortfall = world.repairer.shortfall
    nursery.start_soon(world.repairer.look, world.applied)
    await until(lambda: shortfall.chunks == 40)
    assert shortfall.bytes == 40 * CHUNK_SIZE and world.repairer.lacking == 40
    for left in reversed(range(40)):
        gate.limit.release()
        await until(lambda left=left: shortfall.chunks == left)
    await until(lambda: world.repairer.repaired_through == world.applied)
    assert (shortfall.chunks, shortfall.bytes, world.repairer.lacking) == (0, 0, 0)


async def test_a_large_file_is_counted_by_what_its_index_names(world, nursery):
    ids, index_id = world.publish_large(600)
    world.owned = lambda chunk_id: chunk_id != index_id and chunk_id[0] < 128
    gate = Gate(world)
    world.fetcher._get_from = gate
    nursery.start_soon(world.repairer.look, world.applied)
    gate.limit.release()  # the index chunk
    mine = sum(chunk_id[0] < 128 for chunk_id in ids)
    await until(lambda: world.repairer.shortfall.chunks == mine)


async def test_what_no_member_has_counts_once(world):
    lost = world.publish_small(5)
    for chunk_id in lost[:2]:
        del world.remote[chunk_id]
    await world.repairer.look(world.applied)
    assert (world.repairer.missing, world.repairer.lacking, world.repairer.shortfall.chunks) == (2, 2, 0)


async def test_another_placement_is_counted_anew(world, nursery):
    world.owned = lambda chunk_id: False
    world.publish_small(4)
    await world.repairer.look(world.applied)
    assert world.repairer.lacking == 0
    world.owned, world.placement = (lambda chunk_id: True), 2
    world.fetcher._get_from = Gate(world)
    nursery.start_soon(world.repairer.look, world.applied)
    await until(lambda: world.repairer.lacking == 4)


async def test_a_witness_fetches_nothing_to_count(tmp_path, nursery):
    world = World(tmp_path)
    world.publish_large(10)
    witness = RepairBacklog(world.since, lambda i: True, lambda: False, lambda i: False, world.fetcher.read)
    witness.begin(0, world.applied)
    nursery.start_soon(witness.run)
    await trio.testing.wait_all_tasks_blocked()
    assert not world.asked and witness.chunks == 0
