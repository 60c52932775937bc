"""A member reports its share as complete only with evidence, and uploads await the copies that the status relies on."""

from __future__ import annotations

from unittest.mock import AsyncMock, Mock

import pytest
import trio

from raftmft.coordination.swim import Share
from raftmft.core.members.placement import StorageMember
from raftmft.node.chunks.chunks import Chunks
from raftmft.node.chunks.extra_copies import PATIENCE_S, REPORTED_S, WARN_S, ExtraCopies
from raftmft.node.chunks.share import ShareTracker
from raftmft.node.members.assurance import BROKEN_SAMPLES, Assurance
from tests.support.peers.repair_world import World


def storing(names: str) -> list[StorageMember]:
    return [StorageMember(name, 100, "") for name in names]


class Member(World):
    """The member "a", with a real repairer."""

    def __init__(self, folder) -> None:
        super().__init__(folder)
        self.failed = ""
        self.others = Share.COMPLETE
        self.tracker = ShareTracker("a", self.repairer, lambda member: member not in self.failed, lambda _: self.others)
        [self.chunk] = self.publish_small()

    def share(self, names: str = "abcd", replicas: int = 3, *, has_space: bool = True) -> Share:
        return self.tracker.update(trio.current_time(), storing(names), replicas, has_space=has_space, is_short=False)

    async def checked(self, names: str = "abcd", replicas: int = 3) -> Share:
        await self.repairer.look(self.applied)
        return self.share(names, replicas)


@pytest.fixture
async def member(tmp_path, nursery):
    member = Member(tmp_path)
    await nursery.start(member.local_chunks.run)
    return member


async def test_a_share_is_complete_only_after_a_repair_pass_as_an_owner(member):
    assert not member.repairer.lacking and member.share() is Share.UNCHECKED
    assert await member.checked("bcd") is Share.UNCHECKED
    member.placement += 1
    assert member.share() is Share.UNCHECKED
    assert await member.checked() is Share.COMPLETE


async def test_a_share_needs_another_repair_pass_after_each_loss(member):
    for lose in (member.repairer._marker.reset, lambda: member.repairer.damaged(member.chunk)):
        assert await member.checked() is Share.COMPLETE
        lose()
        assert member.share() is Share.UNCHECKED
    assert await member.checked() is Share.COMPLETE


async def test_a_new_chunk_counts_as_lost_only_with_free_space_and_all_members_reachable(member):
    await member.checked()
    del member.remote[member.publish_small()[0]]
    assert [await member.checked(), await member.checked()] == [Share.TRAILING, Share.LOST]
    assert member.share(has_space=False) is Share.TRAILING
    member.failed = "b"
    assert member.share() is Share.TRAILING


@pytest.mark.parametrize(
    ("before", "after", "failed", "others", "share"),
    [
        (("abcd", 3), ("abcde", 3), "", Share.COMPLETE, Share.COMPLETE),
        (("a", 1), ("abc", 3), "", Share.COMPLETE, Share.COMPLETE),
        (("abcd", 3), ("abc", 3), "", Share.COMPLETE, Share.TRAILING),
        (("abcd", 3), ("abc", 3), "d", Share.COMPLETE, Share.UNCHECKED),
        (("abcd", 3), ("abc", 3), "", Share.UNCHECKED, Share.UNCHECKED),
        (("abcd", 1), ("abcd", 3), "", Share.COMPLETE, Share.UNCHECKED),
    ],
    ids=["join", "owned everything", "leaving", "forced removal", "leaving with an empty disk", "more replicas"],
)
async def test_a_share_is_reassessed_after_a_placement_change(member, before, after, failed, others, share):
    member.others = others
    await member.checked(*before)
    member.placement += 1
    member.failed = failed
    assert member.share(*after) is share
    assert await member.checked(*after) is Share.COMPLETE


def assurance(member: Member, voters: str, **of_view) -> Assurance:
    status = Mock(configuration=Mock(voters=voters), last_index=2, commit_index=1)
    view = Mock(storing=lambda: storing("abcde"), members=lambda: storing("abcde"), replicas=lambda: 3, **of_view)
    return Assurance("a", view, Mock(status=lambda: status), Mock(), member.repairer, Mock(takes=lambda _: True))


@pytest.mark.parametrize(("voters", "copies"), [("abc", 2), ("abcd", 2), ("abcde", 3)])
async def test_an_upload_awaits_one_copy_more_than_the_voters_can_lose(member, voters, copies):
    assured = assurance(member, voters)
    replicator = AsyncMock()
    worker = Mock()
    assured.sample()
    chunks = Chunks(
        "a",
        Mock(),
        replicator,
        Mock(),
        Mock(),
        lambda: storing("abcde"),
        lambda: 3,
        Mock(epoch=lambda: 1),
        lambda: 2,
        Mock(),
        Mock(),
        Mock(),
        extra=assured.extra_copies,
    )
    chunks.begin(1, worker, 1)
    await chunks.pass_on(worker, Mock(upload=1, id=bytes(32), data=b"x", is_index=False))
    need = replicator.put.await_args.args[-1]
    assert need() == copies


async def test_only_a_link_that_stays_down_is_reported(member):
    down = {"b"}
    assured = assurance(member, "abc", is_link_broken=down.__contains__)
    for _ in range(BROKEN_SAMPLES):
        assert not assured.has_broken_link
        assured.sample()
    assert assured.has_broken_link
    down.clear()
    assured.sample()
    assert not assured.has_broken_link


async def test_a_put_warns_before_it_stops_waiting_for_its_extra_copy(autojump_clock):
    extra = ExtraCopies("a", lambda: 3, lambda: storing("abcde"))
    began = trio.current_time()
    for waited_s, expected in ((0, (3, False)), (WARN_S, (3, True)), (PATIENCE_S, (2, True))):
        await trio.sleep_until(began + waited_s)
        assert (extra.needed(2, 1, began), extra.is_short) == expected


async def test_an_upload_without_enough_members_continues_and_is_reported_beyond_its_end(autojump_clock):
    extra = ExtraCopies("a", lambda: 3, lambda: storing("abcde"), lambda member: member in "abc")
    assert (extra.needed_of("abc", 2), extra.needed_of("ade", 2)) == (3, 2)
    assert extra.needed(2, 0, trio.current_time(), "upload") == 2
    await trio.sleep(3600)
    assert extra.is_short
    extra.ended("upload")
    assert extra.is_short
    await trio.sleep(REPORTED_S)
    assert not extra.is_short
