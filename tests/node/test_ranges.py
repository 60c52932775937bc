"""A member that was away finds by digests what it lost meanwhile; equal members exchange no ids."""

from __future__ import annotations

import pytest
from blake3 import blake3

from raftmft.core.members import placement
from raftmft.errors import RaftmftError
from raftmft.node.chunks import ranges
from raftmft.node.chunks.ranges import Ranges
from raftmft.store.format import Location
from raftmft.store.table import ChunkTable

IDS = [blake3(b"%d" % number).digest() for number in range(1000)]
STORING = [placement.StorageMember(name, 100, "") for name in "abcd"]
PLACE = Location("w-000001.seg", 128, 1)


class Member:
    """Its own links and repairer."""

    repaired_through = 1

    def __init__(self, name, members, replicas):
        self.name, self.members, self.index = name, members, ChunkTable()
        self.epoch, self.walks, self.ids_heard, self.named = 1, 0, 0, set(IDS)
        self.owned = [chunk_id for chunk_id in IDS if name in placement.owners(chunk_id, STORING, replicas)]
        for chunk_id in self.owned:
            self.index.add(chunk_id, PLACE)
        self.ranges = Ranges(name, self, self.index, self, lambda: (self.epoch, STORING, replicas), self.is_any_named)

    def handle(self, _, handler):
        self.answer = handler

    async def request(self, member, _, args, timeout_s):
        ids = await self.members[member].answer(self.name, args)
        self.ids_heard += len(ids) // 32
        return ids

    async def is_any_named(self, ids):
        return bool(self.named & ids)

    async def owed(self): ...

    async def check_all(self):
        self.walks += 1


def returned(replicas=2, lost=0):
    members = {}
    members.update({member.id: Member(member.id, members, replicas) for member in STORING})
    for chunk_id in members["a"].owned[:lost]:
        members["a"].index.discard(chunk_id, PLACE)
    return members["a"]


async def test_members_that_hold_their_share_exchange_no_ids():
    member = returned()
    await member.ranges.run()
    assert (member.ids_heard, member.walks) == (0, 0)


@pytest.mark.parametrize("replicas, at_once", [(2, 1 << 15), (4, 70)])
async def test_what_is_lost_is_found_by_the_ids_of_its_ranges(monkeypatch, replicas, at_once):
    monkeypatch.setattr(ranges, "CHUNKS_A_QUESTION", at_once)
    member = returned(replicas, lost=30)
    assert await member.ranges.missed() == set(member.owned[:30])
    assert member.ids_heard < 40 * (replicas - 1)
    await member.ranges.run()
    assert member.walks == 1


async def test_refuse_that_others_still_hold_is_not_missed():
    member = returned(lost=3)
    member.named -= set(member.owned[:3])
    await member.ranges.run()
    assert member.ids_heard and not member.walks


async def test_all_files_are_checked_if_nothing_can_be_compared(monkeypatch):
    member = returned()
    member.epoch = 2
    await member.ranges.run()
    assert member.walks == 1
    monkeypatch.setattr(ranges, "MAX_DIFFERENT", 5)
    with pytest.raises(RaftmftError, match="too many chunks differ"):
        await returned(lost=50).ranges.missed()
