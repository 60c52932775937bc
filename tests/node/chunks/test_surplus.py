"""Surplus copies are found without reading all chunks, except in one resumable walk per placement."""

from __future__ import annotations

from contextlib import closing

import pytest
from blake3 import blake3

from raftmft.cluster.local_chunks import LocalChunks
from raftmft.core.members.placement import StorageMember, owners
from raftmft.node.chunks import surplus
from raftmft.node.chunks.count_file import Referenced
from raftmft.store.disk import SegmentStore

pytestmark = pytest.mark.slow

STORING = [StorageMember("a", 100), StorageMember("b", 100)]


class Member:
    """The member `a`, which also serves as its own links and reference counts."""

    is_active = True

    def __init__(self, store: SegmentStore, path) -> None:
        self.store = store
        self.path = path
        self.local_chunks = LocalChunks(store)
        self.epoch = 1
        self.storing = STORING
        self.is_coming = False
        self.confirms = True
        self.shares = False
        self.index_ids: set[bytes] = set()
        self.walked = 0
        self._ids_after = store.index.ids_after
        store.index.ids_after = self.ids_after

    def restarted(self) -> surplus.Surplus:
        return surplus.Surplus(
            "a",
            self,
            self.local_chunks,
            self.store,
            "",
            lambda: (self.epoch, self.storing, 1),
            lambda: self.shares,
            None,
            self,
            lambda: self.is_coming,
            self.path,
        )

    async def settle(self) -> None:
        while await self.restarted().look():
            pass

    def add(self, count: int) -> list[bytes]:
        chunks = {blake3(b"%d" % number).digest(): b"%d" % number for number in range(count)}
        self.store.append_many(list(chunks.items()))
        return list(chunks)

    def ids_after(self, after: bytes, limit: int) -> list[bytes]:
        self.walked += len(ids := self._ids_after(after, limit))
        return ids

    def handle(self, *_) -> None: ...

    async def request(self, member, operation, args, timeout_s):
        return [self.confirms] * len(args["ids"])

    async def look_up(self, ids):
        return {chunk_id: Referenced(2, chunk_id in self.index_ids, 1) for chunk_id in ids}


def owned(ids: list[bytes]) -> set[bytes]:
    return {chunk_id for chunk_id in ids if owners(chunk_id, STORING, 1) == ("a",)}


@pytest.fixture
async def member(tmp_path, nursery, monkeypatch):
    for name, value in {"SLICE": 8, "WALK_SLICES": 2, "MAX_WAITING": 16}.items():
        monkeypatch.setattr(surplus, name, value)
    with closing(SegmentStore(tmp_path / "chunks")) as store:
        member = Member(store, tmp_path / "mark")
        await nursery.start(member.local_chunks.run)
        await member.settle()
        yield member


@pytest.mark.parametrize("cause", ["placement", "damaged mark"])
async def test_a_walk_visits_each_chunk_once_despite_restarts_and_keeps_index_chunks(member, cause):
    ids = member.add(100)
    member.index_ids = set(ids[:10])
    if cause == "placement":
        member.epoch += 1
    else:
        member.path.write_bytes(member.path.read_bytes()[:-1])
    await member.settle()
    assert set(member.store.index.ids()) == owned(ids) | member.index_ids and member.walked == 100


@pytest.mark.parametrize("count", [10, 100])
async def test_surplus_copies_stay_until_owners_confirm_and_only_an_overflow_causes_a_walk(member, count):
    ids = member.add(count)
    member.confirms = False
    await member.restarted().consider(ids)
    await member.settle()
    assert (len(member.store), member.walked) == (count, 0) and member.restarted().is_waiting
    member.confirms = True
    await member.settle()
    assert set(member.store.index.ids()) == owned(ids) and bool(member.walked) == (count == 100)


async def test_one_copy_is_kept_per_home_until_deduplication_is_shared(member):
    member.storing = STORING[:1]
    for _ in range(3):
        ids = member.add(5)
    await member.restarted().consider(ids)
    assert (len(member.store), member.walked) == (10, 0)
    member.shares = True
    await member.settle()
    assert len(member.store) == 5


@pytest.mark.parametrize("step", ["look_up", "request"])
async def test_a_copy_is_kept_if_this_member_becomes_its_owner_meanwhile(member, step):
    original = getattr(member, step)

    async def changing(*args, **options):
        member.epoch, member.storing = 2, STORING[:1]
        return await original(*args, **options)

    setattr(member, step, changing)
    await member.restarted().consider(member.add(10))
    await member.settle()
    assert len(member.store) == 10


async def test_a_member_that_is_coming_back_keeps_its_copies(member):
    """Until it has joined it owns nothing, so its chunks would be deleted as strays and then fetched again."""
    member.epoch, member.storing, member.is_coming = 2, STORING[1:], True
    await member.restarted().consider(member.add(10))
    await member.settle()
    assert len(member.store) == 10
    member.is_coming = False
    await member.settle()
    assert len(member.store) == 0
