"""A member that was away comes to hold what it should; the marker never says more than what is durably held."""

from __future__ import annotations

import os

import pytest
import trio

from raftmft.cluster import repairer as repairer_module
from raftmft.cluster.repairer import Marker
from raftmft.core.manifest import CHUNK_SIZE, Manifest
from tests.support.peers.peer_nodes import until
from tests.support.peers.repair_world import World
from tests.support.steady_clock import steady_clock  # noqa: F401

pytestmark = [pytest.mark.slow, pytest.mark.contract("guarantees")]


@pytest.fixture
async def world(tmp_path, nursery):
    world = World(tmp_path)
    await nursery.start(world.local_chunks.run)
    return world


async def test_published_chunks_are_durable_before_the_marker_advances(world):
    ids = [i for _ in range(200) for i in world.publish_small(2)]
    moved = []
    move = world.repairer._marker.move

    def checked(index, placement, losses):
        covered = {i for at, manifest in world.published if at <= index for i in manifest.id_list()}
        assert covered <= world.storage.survivors()
        moved.append(index)
        move(index, placement, losses)

    world.repairer._marker.move = checked
    await world.repairer.look(world.applied)
    assert set(ids) == world.storage.survivors() and moved == [200]
    assert world.repairer.repaired_through == 200 and Marker(world.path).index == 200
    assert world.repairer.missing == 0 and world.repairer.repaired == 400


async def test_unsynced_local_chunks_are_synced_before_the_marker_advances(world):
    [chunk_id] = world.publish_small()
    world.storage.append(chunk_id, world.remote[chunk_id], segment="worker-3")
    await world.repairer.look(world.applied)
    assert chunk_id in world.storage.survivors() and world.repairer.repaired_through == 1 and not world.asked


async def test_one_sync_serves_many_files(world):
    for chunk_id in (world.publish_small()[0] for _ in range(300)):
        world.storage.append(chunk_id, world.remote[chunk_id], segment="of the run before")
    await world.repairer.look(world.applied)
    assert world.repairer.repaired_through == 300 and world.storage.syncs <= 2


async def test_chunks_with_only_one_copy_are_repaired_first(world):
    small = [world.publish_tiny(3) for _ in range(900)]
    large, index_id = world.publish_large(700)
    world.last_copies = {small[-1][1], large[650], small[3][0]}
    await world.repairer.look(world.applied)
    assert {*world.asked[:4]} == {*world.last_copies, index_id}
    assert len(world.asked) == len({*world.asked}) == 900 * 3 + 701 and world.repairer.missing == 0


async def test_repair_fetches_owned_data_chunks_and_all_index_chunks(world):
    ids, index_id = world.publish_large(100)
    world.owned = lambda chunk_id: chunk_id != index_id and chunk_id[0] < 128
    await world.repairer.look(world.applied)
    assert world.storage.survivors() == {i for i in ids if i[0] < 128} | {index_id}
    assert world.asked[0] == index_id


async def test_repair_covers_both_the_inline_tail_and_the_index_chunks_of_a_checkpoint(world):
    ids = [world.add(os.urandom(40)) for _ in range(67)]
    index_id = world.add(b"".join(ids[:64]))
    world.publish(Manifest(CHUNK_SIZE * 67, 2, index_id + b"".join(ids[64:])))
    world.owned = lambda chunk_id: chunk_id not in (ids[3], ids[65])
    await world.repairer.look(world.applied)
    assert world.storage.survivors() == {*ids, index_id} - {ids[3], ids[65]} and world.repairer.missing == 0


async def test_an_index_chunk_is_rescanned_only_if_its_chunks_may_be_missing(world, monkeypatch):
    ids, index_id = world.publish_large(600)
    looked = []
    find = world.storage.find
    monkeypatch.setattr(world.storage, "find", lambda chunk_id: looked.append(chunk_id) or find(chunk_id))

    async def looks():
        looked.clear()
        world.publish(Manifest(CHUNK_SIZE * 600, 1, index_id))
        await world.repairer.look(world.applied)
        assert world.repairer.repaired_through == world.applied and index_id in looked
        return set(ids) <= set(looked)

    lost = world.remote.pop(ids[500])
    assert await looks_before_it_is_whole(world, looked, ids)
    world.remote[ids[500]] = lost
    assert [await looks() for _ in range(3)] == [True, False, False]
    world.repairer.damaged(ids[7])
    assert [await looks() for _ in range(2)] == [True, False]
    world.local_chunks.dropped += 1
    assert [await looks() for _ in range(2)] == [True, False]
    world.placement += 1
    assert [await looks() for _ in range(2)] == [True, False]


async def looks_before_it_is_whole(world, looked, ids):
    for _ in range(2):
        looked.clear()
        await world.repairer.look(world.applied)
        assert world.repairer.missing
    return set(ids) <= set(looked)


async def test_a_lost_chunk_holds_back_the_marker_but_not_the_rest(world):
    world.publish_small()
    [lost] = world.publish_small()
    later = [world.publish_small()[0] for _ in range(100)]
    data = world.remote.pop(lost)
    await world.repairer.look(world.applied)
    assert set(later) <= world.storage.survivors()
    assert (world.repairer.missing, world.repairer.repaired_through) == (1, 1)
    world.asked.clear()
    await world.repairer.look(world.applied)
    assert world.asked == [lost]  # what is held is not walked again
    world.remote[lost] = data
    await world.repairer.look(world.applied)
    assert (world.repairer.missing, world.repairer.repaired_through) == (0, 102)


async def test_a_lost_index_chunk_blocks_the_marker_until_it_and_its_chunks_are_stored(world):
    ids, index_id = world.publish_large(5)
    content = world.remote.pop(index_id)
    last = world.remote.pop(ids[-1])
    await world.repairer.look(world.applied)
    assert world.repairer.repaired_through == 0 and world.repairer.missing == 1
    world.remote[index_id] = content
    await world.repairer.look(world.applied)
    assert world.repairer.repaired_through == 0 and world.repairer.missing == 1
    world.remote[ids[-1]] = last
    await world.repairer.look(world.applied)
    assert world.repairer.repaired_through == 1 and world.repairer.missing == 0


async def test_a_missing_chunk_no_longer_counts_once_its_file_is_removed(world):
    [lost] = world.publish_small()
    del world.remote[lost]
    world.publish_small()
    await world.repairer.look(world.applied)
    assert world.repairer.missing == 1
    del world.published[0]
    await world.repairer.look(world.applied)
    assert world.repairer.missing == 0 and world.repairer.repaired_through == 2


async def test_a_restart_resumes_from_the_marker_and_a_new_placement_starts_over(world):
    first = world.publish_small(3)
    world.owned = lambda chunk_id: chunk_id != first[0]
    await world.repairer.look(world.applied)
    assert first[0] not in world.storage.survivors() and world.repairer.repaired_through == 1
    again = world.make()
    assert again.repaired_through == 1
    world.asked.clear()
    await again.look(world.applied)
    assert world.asked == []
    world.owned = lambda chunk_id: True
    world.placement = 2
    again = world.make()
    await again.look(world.applied)
    assert set(first) == world.storage.survivors() and Marker(world.path).placement == 2


async def test_repair_skips_the_newest_entries_whose_copies_may_be_in_flight(world):
    world.publish_small()
    await world.repairer.look(1)
    world.publish_small()
    late = world.publish_small()
    await world.repairer.look(2)
    assert late[0] not in world.asked and world.repairer.repaired_through == 2


async def test_a_missing_chunk_blocks_the_marker_but_not_other_manifests_of_its_entry(world):
    ids = [world.add(os.urandom(50)) for _ in range(3)]
    world.published = [(1, Manifest(CHUNK_SIZE, 0, chunk_id)) for chunk_id in ids]
    world.applied = 1
    del world.remote[ids[0]]
    await world.repairer.look(1)
    assert world.storage.survivors() == set(ids[1:])
    assert (world.repairer.missing, world.repairer.repaired_through) == (1, 0)


@pytest.mark.parametrize("was_owed", [False, True])
async def test_content_that_moves_to_a_later_index_is_stored_before_the_marker_advances(world, was_owed):
    """As when a rule copies the file of an event. A member may be removed as soon as the marker has advanced."""
    world.publish_small()
    (chunk_id,) = world.publish_small()
    horizon = world.applied
    if was_owed:
        data = world.remote.pop(chunk_id)
        await world.repairer.look(horizon)
        world.add(data)
    world.publish(world.published.pop()[1])
    await world.repairer.look(horizon)
    assert chunk_id in world.storage.survivors() and world.repairer.repaired_through == world.applied


async def test_the_marker_waits_until_a_full_walk_has_caught_up_with_new_entries(world, monkeypatch):
    monkeypatch.setattr("raftmft.cluster.repairer.PAGE", 1)
    monkeypatch.setattr("raftmft.cluster.repairer.MAX_TAIL_PAGES", 2)
    for _ in range(4):
        world.publish_small()
    await world.repairer.look(1)
    assert (world.repairer.repaired_through, world.repairer.repaired_placement) == (0, 0)
    await world.repairer.look(1)
    assert (world.repairer.repaired_through, world.repairer.repaired_placement) == (4, 1)


async def test_the_list_of_incomplete_manifests_is_bounded(world, monkeypatch):
    monkeypatch.setattr(repairer_module, "MAX_OWED", 10)
    monkeypatch.setattr("raftmft.cluster.repair_queue.BLOCK_CHUNKS", 64)
    lost = {world.publish_small()[0] for _ in range(200)}
    kept = {i: world.remote.pop(i) for i in lost}
    await world.repairer.look(world.applied)
    assert 10 <= world.repairer.missing <= 10 + 64
    world.remote.update(kept)
    await world.repairer.look(world.applied)
    assert world.storage.survivors() == lost and world.repairer.repaired_through == 200


async def test_repair_runs_at_startup_and_on_request(tmp_path, nursery):
    world = World(tmp_path, period_s=3600.0)
    await nursery.start(world.local_chunks.run)
    first = world.publish_small()
    await nursery.start(world.repairer.run)
    await until(lambda: set(first) <= world.storage.survivors())
    await until(lambda: world.repairer.caught_up)
    second = world.publish_small()
    world.repairer.kick()
    await until(lambda: set(second) <= world.storage.survivors())
    await until(lambda: world.repairer.repaired_through == 2)


async def test_a_missing_chunk_is_retried_automatically(tmp_path, nursery):
    world = World(tmp_path, period_s=3600.0)
    await nursery.start(world.local_chunks.run)
    [lost] = world.publish_small()
    data = world.remote.pop(lost)
    await nursery.start(world.repairer.run)
    await until(lambda: world.repairer.missing == 1)
    world.remote[lost] = data
    await until(lambda: world.repairer.missing == 0)


async def test_a_chunk_that_does_not_fit_is_not_given_up(world):
    world.publish_small()
    world.fetcher.has_space = lambda: False
    for _ in range(2):
        await world.repairer.look(world.applied)
    assert (world.repairer.overdue, world.repairer.given_up, world.repairer.lacks_space) == (1, 0, True)
    world.fetcher.has_space = lambda: True
    await world.repairer.look(world.applied)
    assert not world.repairer.missing and not world.repairer.lacks_space


async def test_a_chunk_counts_as_given_up_after_two_failed_passes_until_it_reappears(world):
    [lost] = world.publish_small()
    data = world.remote.pop(lost)
    await world.repairer.look(world.applied)
    assert (world.repairer.missing, world.repairer.given_up) == (1, 0), "one pass may have come too early"
    await world.repairer.look(world.applied)
    assert (world.repairer.missing, world.repairer.given_up) == (1, 1)
    world.remote[lost] = data
    await world.repairer.look(world.applied)
    assert (world.repairer.missing, world.repairer.given_up) == (0, 0)


def damage(world, chunk_id):
    """The copy here goes bad, and is found to be."""
    world.storage.damage(chunk_id)
    world.local_chunks.drop(chunk_id, world.storage.find(chunk_id))
    world.repairer.damaged(chunk_id)


async def test_a_damaged_copy_is_replaced_once_a_peer_has_an_intact_one(world):
    [chunk_id] = world.publish_small()
    world.publish_small()
    await world.repairer.look(world.applied)
    data = world.remote.pop(chunk_id)
    damage(world, chunk_id)
    assert world.repairer.missing == 1
    await world.repairer.look(world.applied)
    assert (world.repairer.missing, world.repairer.repaired_through) == (1, 0), "and a restart does not forget it"
    world.remote[chunk_id] = data
    await world.repairer.look(world.applied)
    assert (world.repairer.missing, world.repairer.repaired_through) == (0, 2)
    assert await world.local_chunks.read(chunk_id) == data and chunk_id in world.storage.survivors()


async def test_an_unreferenced_damaged_chunk_does_not_count_as_missing(world):
    [chunk_id] = world.publish_small()
    await world.repairer.look(world.applied)
    del world.published[0], world.remote[chunk_id]
    damage(world, chunk_id)
    await world.repairer.look(world.applied)
    assert world.repairer.missing == 0


async def test_damaged_chunks_beyond_the_tracking_limit_are_still_repaired(world, monkeypatch):
    monkeypatch.setattr(repairer_module, "MAX_DAMAGED", 3)
    ids = world.publish_small(10)
    await world.repairer.look(world.applied)
    for chunk_id in ids:
        damage(world, chunk_id)
    await world.repairer.look(world.applied)
    assert world.repairer.missing == 0 and all(map(world.local_chunks.find, ids))


async def test_a_full_check_repairs_a_silently_lost_chunk(world, nursery):
    ids = [world.publish_small()[0] for _ in range(3)]
    await nursery.start(world.repairer.run)
    await until(lambda: world.repairer.repaired_through == 3)
    del world.storage.chunks[ids[1]]
    await world.repairer.check_all()
    assert world.local_chunks.find(ids[1]) is not None and world.repairer.missing == 0


async def test_a_full_disk_holds_back_the_marker(world):
    world.storage.before_append = lambda: (_ for _ in ()).throw(OSError(28, "No space left on device"))
    world.publish_small(3)
    await world.repairer.look(world.applied)
    assert world.repairer.repaired_through == 0 and world.repairer.missing == 3


@pytest.mark.parametrize("damage", [b"", b"junk", b"RMFTHELD" + b"\0" * 22, None])
def test_a_damaged_repair_marker_is_reset_to_the_beginning(tmp_path, damage):
    path = tmp_path / "held"
    Marker(path).move(77, 3)
    assert (Marker(path).index, Marker(path).placement) == (77, 3)
    path.write_bytes(path.read_bytes()[:-1] + b"!" if damage is None else damage)
    assert (Marker(path).index, Marker(path).placement) == (0, 0)


async def test_chunks_being_fetched_count_as_backlog_and_not_as_missing(world, nursery):
    ids, _ = world.publish_large(9)
    real = world.get
    go = trio.Event()
    seen = []

    async def get(member, chunk_id):
        seen.append((world.repairer.lacking, world.repairer.missing))
        if len(seen) > 1:
            await go.wait()
        return await real(member, chunk_id)

    world.fetcher._get_from = get
    nursery.start_soon(world.repairer.look, world.applied)
    await until(lambda: len(seen) > 1)
    assert (world.repairer.lacking, world.repairer.missing) == (9, 0)
    go.set()
    await until(lambda: set(ids) <= world.storage.survivors())
    await until(lambda: world.repairer.repaired_through == 1)
    assert world.repairer.lacking == 0


@pytest.mark.parametrize("when", ["between two passes", "during one", "before a start"])
async def test_all_chunks_are_checked_again_after_a_loss(world, when):
    ids = world.publish_small(3)
    await world.repairer.look(world.applied)

    def lose() -> None:
        world.storage.forget(ids[1], world.storage.find(ids[1]))
        world.repairer._marker.reset()
        world.storage.before_append = lambda: None

    if when == "during one":
        world.publish_small()
        world.storage.before_append = lose
        await world.repairer.look(world.applied)  # has gone by what is lost
    else:
        lose()
    assert (Marker(world.path).index, Marker(world.path).placement) == (0, 0)
    if when == "before a start":
        world.repairer = world.make()
    await world.repairer.look(world.applied)
    assert world.storage.find(ids[1]) and Marker(world.path).index == world.repairer.repaired_through == world.applied


async def test_chunks_that_a_restore_will_copy_are_neither_fetched_nor_counted_as_missing(world):
    restored, uploaded = world.publish_small(2)

    async def left_to_restore(ids):
        return {restored}

    world.times["left_to_restore"] = left_to_restore
    repairer = world.make()
    await repairer.look(world.applied)
    assert world.asked == [uploaded] and repairer.missing == 0 and repairer.caught_up
