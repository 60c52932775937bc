"""Members whose disks are full or hang: others keep new chunks, and others are read from."""

from __future__ import annotations

import os
from collections.abc import Sequence

import pytest
import trio
import trio.testing
from blake3 import blake3

from raftmft.cluster import fetcher, replicator
from raftmft.cluster.fetcher import ChunkFetcher
from raftmft.cluster.local_chunks import LocalChunks
from raftmft.cluster.replicator import NoSpaceLeft, Replicator
from raftmft.errors import FailureCondition
from raftmft.store.disk import SegmentStore
from raftmft.store.errors import StoreFull

pytestmark = pytest.mark.contract("guarantees")

DATA = os.urandom(3000)
ID = blake3(DATA).digest()
ALL = ("n1", "n2", "n3", "n4", "n5")


class Others:
    """Members that keep what they are sent, unless their disks are full or hang."""

    def __init__(self) -> None:
        self.full: set[str] = set()
        self.unsaid: set[str] = set()
        """Full, and have not said so yet."""
        self.held: list[str] = []
        self.sent = 0

    async def chain(self, members: Sequence[str], chunk_id: bytes, data: object, told: object) -> None:
        for member in members:
            self.sent += 1
            if member in self.full | self.unsaid:
                told(member, "the disk is full; free space or add members")  # type: ignore[operator]
            else:
                self.held.append(member)
                told(member, "")  # type: ignore[operator]

    def replicator(self) -> Replicator:
        return Replicator("n1", self.chain, lambda m: True, lambda m: True, lambda i: ALL, lambda m: m not in self.full)


async def put(others: Others, need: int = 1) -> str:
    """Why it failed, if it did."""
    trouble = ""
    async with trio.open_nursery() as nursery:
        one = others.replicator()
        await nursery.start(one.run)
        try:
            await one.put(ID, lambda: DATA, ("n1", "n2", "n3"), need)
        except NoSpaceLeft as error:
            assert error.condition == FailureCondition.NO_SPACE
            trouble = str(error)
        nursery.cancel_scope.cancel()
    return trouble


async def test_the_next_in_rank_replaces_a_full_owner_from_the_beginning(autojump_clock: object) -> None:
    others = Others()
    others.full = {"n3", "n4"}
    assert not await put(others, need=2)
    assert sorted(others.held) == ["n2", "n5"] and others.sent == 2, "as many copies as ever, none sent in vain"


async def test_a_full_owner_gets_a_stand_in_even_before_it_reports_being_full(autojump_clock: object) -> None:
    others = Others()
    others.unsaid = {"n2", "n3"}
    assert not await put(others, need=2)
    assert sorted(others.held) == ["n4", "n5"]


async def test_a_put_fails_soon_if_too_few_members_have_space(autojump_clock: object) -> None:
    others = Others()
    others.full = {"n2", "n4", "n5"}
    began = trio.current_time()
    assert (await put(others, need=2)).startswith("No space left: 1 of 2")
    assert trio.current_time() - began < 2 * replicator.NO_ROOM_S


async def test_a_member_with_a_hung_disk_does_not_block_a_read(autojump_clock: object) -> None:
    asked = []

    async def get(member: str, chunk_id: bytes) -> bytearray | None:
        asked.append(member)
        if member in ("n2", "n3"):
            await trio.sleep_forever()
        return bytearray(DATA) if member == "n5" else None

    one = ChunkFetcher("n1", get, None, lambda m: True, lambda i: ALL)  # type: ignore[arg-type]
    began = trio.current_time()
    assert await one._ask_all(ID) == DATA
    assert asked == ["n2", "n3", "n4", "n5"] and trio.current_time() - began < 2.5 * fetcher.PATIENCE_S


async def test_a_full_member_reads_from_others_and_keeps_nothing(tmp_path: object) -> None:
    async def get(member: str, chunk_id: bytes) -> bytearray | None:
        return bytearray(DATA)

    store = SegmentStore(str(tmp_path), reserve_bytes=0)
    one = ChunkFetcher("n1", get, LocalChunks(store), lambda m: True, lambda i: ALL, has_space=lambda: False)
    with pytest.raises(StoreFull):
        await one.fetch(ID)
    assert await one.read(ID) == DATA and not len(store)
    store.close()
