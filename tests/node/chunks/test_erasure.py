"""A member confirms an erasure only when the content has left its disk.

The state, the reference counts, the sweep and the chunk store are real. The Raft log and the other members are fakes.
"""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from raftmft.cluster.local_chunks import LocalChunks
from raftmft.core import commands as c
from raftmft.core.erasure.marker import ERASED_WITHIN_S
from raftmft.core.manifest import Manifest
from raftmft.node.chunks.erasure import DiskEraser
from raftmft.node.chunks.inuse import key_of
from raftmft.node.chunks.reclaimer import Reclaimer
from raftmft.node.chunks.reference_counts import ReferenceCounts
from raftmft.node.chunks.sweep import Sweeper
from raftmft.node.host.datadir import DataDir
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import Task, TaskRunner
from tests.support.core.machine_world import MEMBERS, World, path
from tests.support.node.sweeping import without_threads
from tests.support.store.chunks import chunk, opened

__all__ = ["without_threads"]

ME = "id-n1"
ALL = {member.id for member in MEMBERS}


class Member:
    """Stores files, and runs the sweep and the eraser. `used` has the keys of the chunks that its clients use."""

    def __init__(self, folder: Path) -> None:
        self.world = World(folder / "state")
        self.world.rise()
        self.world.user()
        self.session = self.world.login()
        self.marker = self.world.machine.erasure_marker
        self.data_dir = DataDir(folder)
        self.store = opened(self.data_dir.chunks)
        self.used: set[int] = set()
        self.is_paused = False
        self.has_space = True
        self.raft = SimpleNamespace(contacts={}, matched={}, applied_index=1 << 30)
        self.tasks = TaskRunner(lambda: True, lambda name, error: None)

    async def start(self, nursery: trio.Nursery) -> None:
        state = ReplicatedState(self.world.machine)
        epoch = Mock(barrier=AsyncMock(), value=AsyncMock(side_effect=self.world.ok))
        counts = ReferenceCounts(self.data_dir.path / "counts", state, AsyncMock(), lambda: self.has_space)
        in_use = Mock(among=AsyncMock(side_effect=lambda keys: keys & self.used))
        surplus = Mock(is_waiting=False, look=AsyncMock(return_value=False), consider=AsyncMock())
        local_chunks = LocalChunks(self.store)
        sweeper = Sweeper(ME, state, epoch, Mock(), local_chunks, self.store, in_use, surplus, AsyncMock(), counts)
        eraser = DiskEraser(
            ME,
            self.marker,
            epoch,
            Mock(status=lambda: self.raft),
            self.data_dir,
            self.store,
            counts,
            Reclaimer(self.store, list, lambda writer: set(), lambda: 0.0, Mock()),
            Mock(drop_through=AsyncMock(side_effect=lambda index, limit: index <= limit)),
            lambda: self.is_paused,
        )
        await nursery.start(counts.run)
        nursery.start_soon(sweeper.run)
        self.tasks.start(nursery, [Task("erasure", eraser.erase, eraser.until_due)])

    def put(self, name: str) -> bytes:
        """Stores a file, and returns the id of its chunk."""
        chunk_id, data = chunk(ord(name))
        self.store.append(chunk_id, data)
        upload = self.world.begin(self.session, name)["upload"]
        self.world.ok(c.Publish(self.session, upload, Manifest(len(data), 0, chunk_id), self.world.placement))
        return chunk_id

    def erase(self, name: str) -> None:
        self.world.ok(c.Remove(self.session, path(name)))
        self.marker.mark()

    def has(self, name: str) -> bool:
        _, data = chunk(ord(name))
        return any(data in segment.read_bytes() for segment in self.data_dir.chunks.glob("*.seg"))

    async def confirms(self) -> bool:
        """Returns as soon as this member has confirmed, or False after the stated time."""
        with trio.move_on_after(ERASED_WITHIN_S):
            while ME in self.marker.unconfirmed():
                await trio.sleep(1)
        return ME not in self.marker.unconfirmed()

    @property
    def reason(self) -> str:
        return self.tasks.records["erasure"].last_error


@pytest.fixture
async def member(tmp_path, nursery, monkeypatch):
    monkeypatch.setattr(trio.from_thread, "check_cancelled", lambda: None)
    member = Member(tmp_path)
    member.world.switch_off_trash()
    await member.start(nursery)
    yield member
    nursery.cancel_scope.cancel()
    member.store.close()
    member.world.machine.close()


@pytest.fixture
def world():
    world = World(":memory:")
    world.rise()
    world.ok(c.NoOp())  # the marker takes its time from the latest entry
    yield world
    world.machine.close()


async def test_the_confirmation_follows_the_removal_of_the_content(member, autojump_clock):
    for name in "abc":
        member.put(name)
    member.erase("b")
    assert await member.confirms()
    assert [member.has(name) for name in "abc"] == [True, False, True]


async def test_a_chunk_in_use_delays_the_confirmation_but_not_the_removal_of_other_content(member, autojump_clock):
    member.used.add(key_of(member.put("a")))
    member.put("b")
    member.erase("a")
    member.erase("b")
    assert not await member.confirms()
    assert "1 chunk that a transfer or backup may use" in member.reason
    assert (member.has("a"), member.has("b")) == (True, False)
    member.used.clear()
    assert await member.confirms()
    assert not member.has("a")


async def test_a_damaged_copy_is_erased_too(member, autojump_clock):
    chunk_id = member.put("a")
    member.put("b")
    member.store.forget(chunk_id, member.store.find(chunk_id))
    member.erase("a")
    assert await member.confirms()
    assert not member.has("a")


async def test_a_paused_cluster_confirms_only_after_it_is_resumed(member, autojump_clock):
    member.put("a")
    member.is_paused = True
    member.erase("a")
    assert not await member.confirms()
    assert "paused" in member.reason
    member.is_paused = False
    assert await member.confirms()


async def test_nothing_is_confirmed_without_reference_counts(member, autojump_clock):
    member.put("a")
    member.put("b")
    member.has_space = False
    member.erase("a")
    assert not await member.confirms()
    assert "free some space" in member.reason
    assert not member.has("a")


async def test_the_files_of_a_former_member_delay_the_confirmation(member, autojump_clock):
    former = member.data_dir.path / "former-20270101T000000Z"
    former.mkdir()
    member.marker.mark()
    assert not await member.confirms()
    assert str(former) in member.reason
    former.rmdir()
    assert await member.confirms()


async def test_a_leader_waits_for_a_lagging_follower_but_not_for_a_silent_one(member, autojump_clock):
    member.raft.matched["id-n2"] = 1
    member.raft.contacts["id-n2"] = 0.1
    member.marker.mark()
    assert not await member.confirms()
    member.raft.contacts["id-n2"] = 60.0
    assert await member.confirms()


def confirm(world: World, members: set[str]) -> None:
    for member in sorted(members):
        erasure = world.machine.erasure_marker.due(member)
        world.ok(c.ErasureConfirm(member, erasure.index, erasure.is_last_round))


def test_an_erasure_is_complete_after_two_rounds_of_all_members(world):
    marker = world.machine.erasure_marker
    marker.mark()
    confirm(world, ALL - {ME})
    assert set(marker.unconfirmed()) == {ME}
    confirm(world, {ME})
    assert set(marker.unconfirmed()) == ALL
    confirm(world, ALL)
    assert not marker.unconfirmed()


def test_the_confirmation_of_an_earlier_erasure_does_not_cover_a_later_one(world):
    marker = world.machine.erasure_marker
    marker.mark()
    earlier = marker.due(ME).index
    world.ok(c.NoOp())
    marker.mark()
    world.ok(c.ErasureConfirm(ME, earlier, False))
    assert ME in marker.unconfirmed()


def test_a_later_erasure_does_not_restart_the_time_of_a_member_that_is_late(world):
    marker = world.machine.erasure_marker
    marker.mark()
    first_ms = world.now_ms
    confirm(world, ALL - {ME})
    world.now_ms += 5000
    world.ok(c.NoOp())
    marker.mark()
    assert marker.unconfirmed() == {**dict.fromkeys(ALL, world.now_ms), ME: first_ms}


def test_the_second_round_begins_when_the_last_missing_member_is_removed(world):
    marker = world.machine.erasure_marker
    marker.mark()
    confirm(world, ALL - {"id-n3"})
    world.ok(c.MemberRemove("id-n3"))
    assert set(marker.unconfirmed()) == ALL - {"id-n3"}
    confirm(world, ALL - {"id-n3"})
    assert not marker.unconfirmed()
