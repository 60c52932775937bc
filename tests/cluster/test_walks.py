"""Every walk yields after bounded work, and an obsolete walk is abandoned without counting as completed."""

from __future__ import annotations

import os

import pytest
import trio
import trio.testing

from raftmft.cluster.repair_pipeline import MAX_BATCHES
from raftmft.cluster.repairer import Marker
from raftmft.cluster.walks import SLICE, Walk, WalkObsolete
from raftmft.core.manifest import CHUNK_SIZE, EMPTY, ID_SIZE, Manifest
from raftmft.core.members import placement
from raftmft.node.chunks import standins
from tests.support.peers.peer_nodes import until
from tests.support.peers.repair_world import World
from tests.support.steady_clock import steady_clock  # noqa: F401
from tests.support.task_steps import StepMeter

pytestmark = pytest.mark.slow

MANY = 12 * SLICE
BOUND = SLICE + SLICE // 2
"""One slice, and the references that are read ahead of it."""


@pytest.fixture
async def world(tmp_path, nursery):
    world = World(tmp_path)
    await nursery.start(world.local_chunks.run)
    return world


@pytest.fixture
async def references(world) -> StepMeter:
    """Publishes many files that give a walk nothing to wait for, and counts the references that are read."""
    for _ in range(MANY):
        world.publish(EMPTY)
    meter = StepMeter()
    world.since = meter.counting(world.since, lambda page: max(1, len(page)))
    world.repairer = world.make()
    return meter


async def reach(meter: StepMeter, total: int) -> None:
    """Returns at the first yield after this much work."""
    with trio.fail_after(30):
        while meter.total < total:
            await trio.lowlevel.checkpoint()


async def test_short_loops_of_one_walk_share_one_budget_between_yields():
    meter = StepMeter()
    walk = Walk()
    for _ in range(SLICE):
        async for _ in walk.over(range(10)):
            meter.add()
    assert (meter.total, meter.most) == (10 * SLICE, SLICE)


@pytest.mark.parametrize("last", [0, 2])
async def test_an_obsolete_walk_raises_an_exception(last):
    seen = []
    with pytest.raises(WalkObsolete):
        async for item in Walk(lambda: last in seen).over(range(3)):
            seen.append(item)
    assert seen[-1] == last


async def test_repair_yields_although_nothing_is_missing(world, references):
    await world.repairer.look(world.applied)
    assert world.repairer.repaired_through == MANY and references.most <= BOUND


async def test_repair_yields_within_a_huge_file(world):
    meter = StepMeter()
    world.owned = meter.counting(lambda _: False)
    world.publish(Manifest(MANY * CHUNK_SIZE, 1, world.add(os.urandom(MANY * ID_SIZE))))
    await world.repairer.look(world.applied)
    assert meter.total >= MANY and meter.most <= SLICE


async def test_a_witness_catches_up_without_reading_references(world, references):
    world.times["stores"] = lambda: False
    witness = world.make()
    await witness.look(world.applied)
    assert witness.caught_up and witness.repaired_through == MANY and references.total == 0


async def test_repair_yields_while_it_drops_deleted_files_from_its_missing_list(world, references):
    for _ in range(2 * SLICE):
        world.publish(Manifest(1, 0, bytes(ID_SIZE)))
    await world.repairer.look(world.applied)
    assert world.repairer.missing == 2 * SLICE
    world.published.clear()
    await world.repairer.look(world.applied)
    assert world.repairer.missing == 0 and references.most <= BOUND


@pytest.mark.parametrize("after", [SLICE, MANY - 3 * SLICE], ids=["early", "late"])
async def test_a_new_placement_abandons_the_pass_and_a_check_waits_for_the_next(world, references, nursery, after):
    repairer = world.repairer
    checked = []

    async def check() -> None:
        await repairer.check_all()
        checked.append((repairer.repaired_through, repairer.repaired_placement))

    nursery.start_soon(check)
    await trio.testing.wait_all_tasks_blocked()
    async with trio.open_nursery() as passing:
        passing.start_soon(repairer.look, world.applied)
        await reach(references, after)
        world.placement = 2
        read = references.total
    assert references.total == read and not repairer.caught_up and repairer.repaired_through == 0
    await repairer.look(world.applied)
    await until(lambda: checked)
    assert checked == [(MANY, 2)]


async def test_an_abandoned_pass_stops_fetching_and_keeps_what_it_has(world):
    world.publish_small(64)
    await world.repairer.look(world.applied, lambda: bool(world.asked))
    assert 0 < len(world.asked) <= MAX_BATCHES and world.storage.survivors() == set(world.asked)
    assert world.repairer.repaired_through == 0


MEMBERS = [placement.StorageMember(f"n{number}", 100) for number in range(1, 6)]


@pytest.fixture
async def stand_ins(world, references, nursery, monkeypatch):
    """Runs the stand-ins of n1, which notice a change of `world.dead` at once."""
    monkeypatch.setattr(standins, "beat", lambda _: trio.lowlevel.checkpoint())
    world.dead = set()
    stand_ins = standins.StandIns(
        "n1",
        lambda: MEMBERS,
        lambda: 3,
        lambda: world.dead,
        lambda: -1,
        world.since,
        lambda: world.applied,
        world.local_chunks,
        world.fetcher,
        Marker(world.path),
        epoch=lambda: world.placement,
    )
    nursery.start_soon(stand_ins.run)
    return stand_ins


def publish_for_stand_in(world: World) -> None:
    """Publishes a chunk that n1 must store if n3 is dead."""
    while True:
        chunk_id = world.add(os.urandom(50))
        if placement.owners(chunk_id, MEMBERS, 4)[2:] == ("n3", "n1"):
            world.publish(Manifest(1, 0, chunk_id))
            return


async def test_the_walk_for_a_member_ends_when_it_returns_and_is_repeated_when_it_dies_again(
    world, references, stand_ins
):
    publish_for_stand_in(world)
    world.dead = {"n3"}
    await reach(references, SLICE)
    world.dead = set()
    for _ in range(100):
        await trio.lowlevel.checkpoint()
    assert references.most <= BOUND and references.total < MANY and not stand_ins.copied
    world.dead = {"n3"}
    await until(lambda: stand_ins.copied)


async def test_a_flapping_member_does_not_starve_the_repair_for_a_dead_one(world, references, stand_ins):
    publish_for_stand_in(world)
    world.dead = {"n3"}
    while not world.asked:
        assert references.total < 2 * MANY, "the walk keeps starting again"
        world.dead ^= {"n4"}
        for _ in range(3):
            await trio.lowlevel.checkpoint()


async def test_the_walk_for_a_member_that_returned_does_not_delay_the_repair_for_another(world, references, stand_ins):
    publish_for_stand_in(world)
    world.published[0] = (1, world.published.pop()[1])
    world.dead = {placement.owners(world.published[0][1].ids, MEMBERS, 5)[-1]}  # it does not own the chunk
    await reach(references, SLICE)
    world.dead = {"n3"}
    while not world.asked:
        assert references.total < 2 * MANY, "the obsolete walk was completed"
        await trio.lowlevel.checkpoint()
