"""When a member lets the default trash give way, on a simulated disk with a real state."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
import trio
import trio.testing

from raftmft.coordination.swim import DiskStatus, LoadReport
from raftmft.core import commands as c
from raftmft.errors import RaftmftError
from raftmft.node.chunks import space
from raftmft.node.chunks.space import DiskMonitor, DiskUsage
from raftmft.node.members.headroom import Headroom
from raftmft.store.space import StoreUsage
from tests.support.core.machine_world import path
from tests.support.core.retention_world import Keeps

PERCENT = 100 << 20
"""Each of the TRASH_FILES has this size, which is a hundredth of the disk."""
TRASH_FILES = 20
MEMBERS = ("n1", "n2", "n3")


class Member:
    """The member n1. It stands in for the state, the epoch, the view, the sweeper and the reclaimer."""

    def __init__(self, world: Keeps, monkeypatch: pytest.MonkeyPatch) -> None:
        self.world = world
        self.machine = world.machine
        self.room_bytes = 50 * PERCENT
        self.loads = dict.fromkeys(MEMBERS, LoadReport(live_mib=1000))
        self.garbage_bytes = 0
        self.is_spared = self.is_failing = self.is_paused = False
        monkeypatch.setattr(space, "look_at", self._usage)
        self.disk = DiskMonitor("n1", "/data", 1 << 20, self.loads.get, lambda: 0.0, lambda: StoreUsage(0, 0))
        self.headroom = Headroom("n1", self, self, self, self.disk, self, self)

    def _usage(self, *_):
        return DiskUsage(100 * PERCENT, self.room_bytes + 5 * PERCENT, self.room_bytes, False)

    def subscribe(self, on_purge, _):
        self.on_purge = on_purge

    async def value(self, command):
        files = self.trash_files
        self.world.ok(command)
        self.garbage_bytes += (files - self.trash_files) * PERCENT
        self.on_purge()

    def storing(self):
        return [SimpleNamespace(id=name) for name in MEMBERS]

    def replicas(self):
        return 3

    def can_store(self, has_space):
        return sum(map(has_space, MEMBERS)) >= 2

    def may_delete(self):
        return not self.is_paused

    @property
    def queued_chunks(self):
        return self.garbage_bytes >> 20 if self.is_spared else 0

    async def hurry(self):
        if self.is_failing:
            raise RaftmftError("n2 did not report which chunks its clients are using")
        if not self.is_spared:
            self.room_bytes += self.garbage_bytes
            self.garbage_bytes = 0
        return False

    @property
    def trash_files(self):
        return self.machine._db.execute("SELECT count(*) FROM kept").fetchone()[0]

    async def settle(self, room_percent=None):
        """Runs some rounds, and returns the states that the disk had after them."""
        if room_percent is not None:
            self.room_bytes = int(room_percent * PERCENT)
        self.disk.look()
        states = set()
        for _ in range(4):
            await self.headroom.round()
            states.add(self.disk.look())
        return states


@pytest.fixture(scope="module")
def template():
    world = Keeps(":memory:")
    for number in range(TRASH_FILES):
        world.put(world.ann, f"file{number}", PERCENT, seed=number)
        world.ok(c.Remove(world.ann, path(f"file{number}")))
    return world


@pytest.fixture
def member(template, tmp_path, monkeypatch):
    world = template.copied(tmp_path / "state.db")
    yield Member(world, monkeypatch)
    world.machine.close()


async def test_the_trash_counts_as_free_space_and_stays_while_there_is_enough(member):
    await member.settle(10)
    assert member.trash_files == TRASH_FILES
    assert member.disk.report()["room_mib"] << 20 == 30 * PERCENT


async def test_only_what_is_lacking_gives_way_and_the_disk_is_never_filling(member):
    assert await member.settle(0.5) == {DiskStatus.FINE}
    assert member.trash_files == TRASH_FILES - 7


async def test_garbage_is_collected_before_any_trash_gives_way(member):
    member.garbage_bytes = 10 * PERCENT
    await member.settle(0)
    assert member.trash_files == TRASH_FILES


async def test_the_purge_of_another_member_is_awaited(member):
    async def hurry_while_another_member_purges():
        member.on_purge()

    member.hurry = hurry_while_another_member_purges
    await member.settle(0)
    assert member.trash_files == TRASH_FILES


async def test_no_more_gives_way_while_a_backup_protects_what_was_purged(member):
    member.is_spared = True
    await member.settle(5.5)
    assert member.trash_files == TRASH_FILES - 2


async def test_purged_trash_that_the_sweep_has_spared_counts_as_free_space_for_a_while(member, autojump_clock):
    await member.settle(50)
    member.loads |= dict.fromkeys(("n2", "n3"), LoadReport(live_mib=1000, disk=DiskStatus.FULL))
    member.is_spared = True
    for _ in range(4):
        assert await member.settle(0) == {DiskStatus.FINE}
    assert member.trash_files == 0
    await trio.sleep(space.PATIENCE_S + 1)
    assert DiskStatus.FULL in await member.settle(0)


async def test_the_disk_is_full_only_when_the_last_trash_has_left_it(member):
    await member.settle(50)
    member.loads |= dict.fromkeys(("n2", "n3"), LoadReport(live_mib=1000, disk=DiskStatus.FULL))
    member.room_bytes = -15 * PERCENT
    member.disk.look()
    await member.headroom.round()
    assert member.trash_files == 0 and member.disk.look() is DiskStatus.FINE
    member.room_bytes -= 5 * PERCENT  # an upload takes the rest
    await member.settle()
    assert member.disk.look() is DiskStatus.FULL


@pytest.mark.parametrize(("others", "remaining"), [(DiskStatus.FINE, TRASH_FILES), (DiskStatus.FULL, 0)])
async def test_a_member_that_is_too_small_destroys_the_trash_only_if_uploads_need_it(member, others, remaining):
    member.loads["n1"] = LoadReport(live_mib=1000, missing_bytes=30 * PERCENT)
    member.loads["n2"] = LoadReport(live_mib=4000, disk=others)
    for _ in range(3):
        await member.settle(0)  # the repairer takes what was freed
    assert member.trash_files == remaining


async def test_the_trash_is_no_free_space_while_a_restored_cluster_is_paused(member):
    member.is_paused = True
    assert await member.settle(0) == {DiskStatus.FULL}
    assert member.trash_files == TRASH_FILES


async def test_a_failing_sweep_purges_nothing_and_leaves_the_disk_full_after_a_while(member, autojump_clock):
    member.is_failing = True
    member.room_bytes = 0
    member.disk.look()
    states = []
    for _ in range(3):
        with pytest.raises(RaftmftError):
            await member.headroom.round()
        states.append(member.disk.look())
        await trio.sleep(space.PATIENCE_S + 1)
    assert (states[0], states[-1]) == (DiskStatus.FINE, DiskStatus.FULL)
    assert member.trash_files == TRASH_FILES


async def test_the_trash_gives_way_to_a_spooled_message_that_is_larger_than_the_headroom(member, autojump_clock):
    await member.settle(10)
    assert await member.disk.make_room(40 * PERCENT) == 10 * PERCENT, "it cannot fit, so nothing waits"
    autojump_clock.autojump_threshold = float("inf")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(member.disk.make_room, 15 * PERCENT)
        await trio.testing.wait_all_tasks_blocked()
        await member.settle()
        autojump_clock.autojump_threshold = 0
    assert member.room_bytes >= 15 * PERCENT


async def test_a_round_is_due_only_after_a_change_or_while_space_is_short(member, autojump_clock):
    async def is_due():
        with trio.move_on_after(600) as waiting:
            await member.headroom.until_due()
        return not waiting.cancelled_caught

    await member.settle(50)
    assert not await is_due()
    member.world.put(member.world.ann, "new")
    assert await is_due()
    await member.settle(50)
    member.room_bytes = PERCENT
    member.disk.look()
    assert await is_due()


async def test_a_disk_is_not_full_before_the_latest_deletions_are_counted(member):
    member.is_paused = True
    await member.settle(50)
    member.is_paused = False  # as if all files had only just been deleted
    member.room_bytes = 0
    assert member.disk.look() is DiskStatus.FINE
    assert await member.settle() == {DiskStatus.FINE}
