"""The copy of a member's share from a backup, in simulated time."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
import trio

from raftmft.core.manifest import CHUNK_SIZE, Manifest
from raftmft.core.members.placement import StorageMember
from raftmft.errors import RaftmftError
from raftmft.features.backup.restore import copier
from raftmft.features.backup.restore.service import may_end

IDS = [bytes([number]) * 32 for number in range(1, 9)]
COPY_S = 0.1


class World:
    """Eight files of one chunk each. A page has one file, and a window two."""

    def __init__(self) -> None:
        self.files = {position: Manifest(CHUNK_SIZE, 0, chunk_id) for position, chunk_id in enumerate(IDS, 1)}
        self.here = set()
        self.elsewhere = set()
        self.lost = set()
        self.foreign = set()
        self.windows = []
        self.members = ["a"]
        self.has_space = True
        self.is_busy = False
        self.outage = ""
        self.after_window = lambda: None
        self.repair_pass_s = 0
        self.rechecked_with = []
        self.settings = SimpleNamespace(placement=9)
        state = SimpleNamespace(
            machine=SimpleNamespace(settings=self.settings),
            manifests_since=lambda after, limit: [item for item in sorted(self.files.items()) if item[0] > after][:1],
        )
        view = SimpleNamespace(
            storing=lambda: [StorageMember(name, 100) for name in self.members],
            members=lambda: self.members,
            owns=lambda chunk_id: chunk_id not in self.foreign,
            is_busy=lambda: self.is_busy,
        )
        source = SimpleNamespace(
            wait_until_active=trio.lowlevel.checkpoint,
            restore=SimpleNamespace(through=8),
            is_deferred=False,
            copy=self.copy,
        )
        self.copier = copier.Copier(
            "a",
            state,
            view,
            source,
            SimpleNamespace(sync=lambda: None),
            self,
            SimpleNamespace(losses=0),
            is_here=self.here.__contains__,
            copies=self.copies,
            has_space=lambda: self.has_space,
            recheck=self.recheck,
        )

    async def copy(self, ids, advance):
        if self.outage:
            raise RaftmftError(self.outage)
        await trio.sleep(COPY_S)
        self.windows.append(list(ids))
        self.here.update(set(ids) - self.lost)
        await advance(len(ids))
        self.after_window()
        return [chunk_id for chunk_id in ids if chunk_id in self.lost], ""

    async def copies(self, ids):
        return [chunk_id in self.elsewhere for chunk_id in ids]

    async def fetch(self, chunk_id):
        self.here.add(chunk_id)

    async def recheck(self):
        self.rechecked_with.append(set(self.here))
        await trio.sleep(self.repair_pass_s)

    async def done(self):
        await self.copier.next_done.wait()
        return self.copier.share


@pytest.fixture
async def world(nursery, monkeypatch):
    async def run_here(function):  # The clock would jump while a thread runs.
        return function()

    monkeypatch.setattr(trio.to_thread, "run_sync", run_here)
    monkeypatch.setattr(copier, "WINDOW_CHUNKS", 2)
    world = World()
    world.start = lambda: nursery.start_soon(world.copier.run)
    return world


async def test_only_owned_content_that_still_exists_is_copied(world, autojump_clock):
    world.foreign.add(IDS[2])
    world.after_window = lambda: world.files.pop(8, None)
    world.start()
    assert (await world.done()).missing == 0
    assert world.windows == [IDS[:2], IDS[3:5], IDS[5:7]]


async def test_content_that_moves_ahead_of_the_walk_is_copied(world, autojump_clock):
    world.after_window = lambda: 8 in world.files and world.files.update({20: world.files.pop(8)})
    world.start()
    await world.done()
    assert world.here == set(IDS)


async def test_members_begin_at_different_positions_and_prefer_each_other_to_the_backup(world, autojump_clock):
    world.members, world.elsewhere = ["0", "a"], set(IDS[:4])
    world.start()
    assert (await world.done()).copied_bytes == 8 * CHUNK_SIZE
    assert world.windows == [IDS[4:6], IDS[6:]] and world.here == set(IDS)


@pytest.mark.parametrize(
    ("name", "value", "error"), [("has_space", False, "the disk is full"), ("outage", "503", "503")]
)
async def test_a_temporary_failure_is_reported_and_does_not_count_as_lost_content(
    world, autojump_clock, name, value, error
):
    before = getattr(world, name)
    setattr(world, name, value)
    world.start()
    await trio.sleep(60)
    assert error in world.copier.share.error and not world.copier.share.is_done and not world.here
    setattr(world, name, before)
    share = await world.done()
    assert (share.error, share.missing, world.here) == ("", 0, set(IDS))


async def test_a_chunk_is_missing_only_after_a_second_attempt(world, autojump_clock):
    world.lost = set(IDS[:2])
    world.after_window = lambda: world.lost.discard(IDS[0]) if len(world.windows) == 2 else None
    world.start()
    share = await world.done()
    assert (share.missing, share.missing_ids, world.here) == (1, [IDS[1]], set(IDS) - {IDS[1]})


async def test_a_placement_change_restarts_a_completed_copy(world, autojump_clock):
    world.foreign.add(IDS[0])
    world.start()
    await world.done()
    world.foreign.clear()
    world.settings.placement = 10
    assert not world.copier.share.is_done
    assert (await world.done()).placement == 10 and world.here == set(IDS)


async def test_a_share_is_complete_only_after_the_repairer_has_seen_the_copied_chunks(world, autojump_clock):
    world.repair_pass_s = 60
    began = trio.current_time()
    world.start()
    await world.done()
    assert world.rechecked_with == [set(IDS)] and trio.current_time() - began > world.repair_pass_s


async def test_the_copy_is_throttled_while_clients_are_busy(world, autojump_clock):
    world.is_busy = True
    times = []
    world.after_window = lambda: times.append(trio.current_time())
    world.start()
    await world.done()
    assert times[1] - times[0] == pytest.approx(COPY_S * (1 + copier.BUSY_REST))


@pytest.mark.parametrize(
    ("replicas", "pending", "unable", "ends"),
    [(3, 0, 0, True), (3, 1, 0, False), (3, 1, 1, True), (3, 2, 2, False), (2, 1, 1, False), (1, 1, 1, False)],
)
def test_the_restore_ends_without_a_dead_member_only_if_a_write_quorum_remains(replicas, pending, unable, ends):
    assert may_end(replicas, pending, unable) is ends
