"""Content is acknowledged again under the present placement: asked for first, copied only where too few hold it."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest
import trio
from blake3 import blake3

from raftmft.cluster.hello import PeerUnreachable
from raftmft.core.manifest import CHUNK_SIZE, IDS_PER_INDEX, Manifest
from raftmft.core.members import placement
from raftmft.errors import RaftmftError
from raftmft.node.chunks.chunks import Chunks
from raftmft.node.chunks.coverage import MAX_IDS, Coverage
from raftmft.node.chunks.inuse import InUse
from raftmft.store.disk import SegmentStore
from raftmft.store.writer import SegmentWriter
from raftmft.wire.worker.chunks import PutChunk
from tests.support.node.layouts import fixed_policy
from tests.support.node.serving import CallbackReplicator, responded

IDS = [bytes([n]) * 32 for n in range(1, 9)]
STORING = [placement.StorageMember(member, 100) for member in "abcd"]


def manifest(ids: list[bytes]) -> Manifest:
    return Manifest(len(ids) * CHUNK_SIZE, 0, b"".join(ids))


class Cluster:
    """`a` asks; `held` says which member durably holds which chunk; `down` members do not answer."""

    def __init__(self) -> None:
        self.held: dict[str, set[bytes]] = {member: set() for member, *_ in STORING}
        self.down: set[str] = set()
        self.puts: list[tuple[bytes, tuple[str, ...], int]] = []
        self.asked: list[list[bytes]] = []
        self.epoch = 7
        links = SimpleNamespace(handle=lambda op, handler: setattr(self, "answer", handler), request=self.request)
        local_chunks = SimpleNamespace(find=lambda i: i if i in self.held["a"] else None, durable=self.durable)
        local_chunks.find_many = AsyncMock(side_effect=lambda ids: list(map(local_chunks.find, ids)))
        fetcher = SimpleNamespace(read=self.read)
        replicator = SimpleNamespace(put=self.put)
        self.coverage = Coverage(
            "a",
            links,
            local_chunks,
            fetcher,
            replicator,
            lambda: STORING,
            lambda: 3,  # type: ignore[arg-type]
            lambda: self.epoch,
            fixed_policy(lambda: 2),
        )

    async def durable(self, *places: Any) -> None:
        pass

    async def request(self, member: str, op: str, args: dict[str, Any], *, timeout_s: float) -> list[bool]:
        if member in self.down:
            raise PeerUnreachable("down")
        self.asked.append(args["ids"])
        return [chunk_id in self.held[member] for chunk_id in args["ids"]]

    async def read(self, chunk_id: bytes) -> bytes:
        if not any(chunk_id in held for held in self.held.values()):
            raise RaftmftError("nobody has it")
        self.held["a"].add(chunk_id)
        return b"data"

    async def put(self, chunk_id: bytes, load: Any, owners: tuple[str, ...], need: Any) -> None:
        self.puts.append((chunk_id, owners, need.copies()))

    def spread(self, ids: list[bytes], count: int) -> None:
        """The first `count` owners of each chunk hold it."""
        for chunk_id in ids:
            for owner in placement.owners(chunk_id, STORING, 3)[:count]:
                self.held[owner].add(chunk_id)


async def test_chunks_on_a_quorum_of_their_owners_are_not_copied() -> None:
    cluster = Cluster()
    cluster.spread(IDS, 2)
    assert await cluster.coverage.ensure(manifest(IDS)) == 7
    assert cluster.puts == []


async def test_chunks_on_too_few_owners_are_copied_to_a_quorum() -> None:
    cluster = Cluster()
    cluster.spread(IDS[:4], 2)
    cluster.spread(IDS[4:], 1)
    await cluster.coverage.ensure(manifest(IDS))
    assert {put[0] for put in cluster.puts} == set(IDS[4:])
    for chunk_id, owners, need in cluster.puts:
        assert owners == placement.owners(chunk_id, STORING, 3)
        assert need == 2 - ("a" in owners), "this member's own copy counts if it is an owner"


async def test_a_chunk_that_occurs_many_times_in_a_file_is_asked_for_once() -> None:
    cluster = Cluster()
    index_ids = [IDS[0]] * 31 + [IDS[1]]
    holes = {IDS[0]: IDS[2] * IDS_PER_INDEX, IDS[1]: IDS[2] * 8 + IDS[3]}
    cluster.spread(IDS[:4], 3)
    for member in cluster.held:
        cluster.held[member] |= set(IDS[:2])
    read: list[bytes] = []

    async def read_index(chunk_id: bytes) -> bytes:
        read.append(chunk_id)
        return holes[chunk_id]

    cluster.coverage._fetcher.read = read_index  # type: ignore[assignment]
    await cluster.coverage.ensure(Manifest((31 * IDS_PER_INDEX + 9) * CHUNK_SIZE, 1, b"".join(index_ids)))
    assert read == IDS[:2] and cluster.puts == []
    assert cluster.asked and max(len(ids) for ids in cluster.asked) <= 2


async def test_the_trailing_chunks_of_a_checkpoint_are_checked_with_its_index_chunks() -> None:
    cluster = Cluster()
    cluster.spread(IDS[:2], 3)
    for member in cluster.held:
        cluster.held[member] |= {IDS[0]}

    async def read(chunk_id: bytes) -> bytes:
        return IDS[1] * 64 if chunk_id == IDS[0] else b"data"

    cluster.coverage._fetcher.read = read  # type: ignore[assignment]
    cluster.held["a"].add(IDS[2])
    await cluster.coverage.ensure(Manifest(66 * CHUNK_SIZE, 2, IDS[0] + IDS[1] + IDS[2]))
    assert [put[0] for put in cluster.puts] == [IDS[2]]


async def test_a_member_that_does_not_answer_is_not_counted() -> None:
    cluster = Cluster()
    cluster.spread(IDS, 3)
    cluster.held["a"] |= set(IDS)
    cluster.down = {"b", "c", "d"}
    await cluster.coverage.ensure(manifest(IDS))
    assert {put[0] for put in cluster.puts} == set(IDS)


async def test_the_check_fails_if_no_member_has_a_chunk() -> None:
    cluster = Cluster()
    with pytest.raises(RaftmftError, match="nobody has it"):
        await cluster.coverage.ensure(manifest(IDS[:1]))


@pytest.mark.parametrize("ids", [None, [b"short"], [IDS[0]] * (MAX_IDS + 1), ["x" * 32]])
async def test_a_malformed_request_is_refused(ids: Any) -> None:
    with pytest.raises(ValueError):
        await Cluster().answer("b", {"ids": ids})  # type: ignore[attr-defined]


async def test_the_copies_of_an_upload_are_rechecked_only_after_a_placement_change() -> None:
    cluster = Cluster()
    chunks = Chunks(
        "a",
        None,
        None,
        None,
        None,
        lambda: STORING,
        lambda: 3,
        cluster.coverage,
        fixed_policy(lambda: 2),
        None,  # type: ignore[arg-type]
        InUse(lambda upload: True, lambda file, version: True, None),
        None,
    )  # type: ignore[arg-type]
    asked: list[Manifest] = []
    real = cluster.coverage.ensure

    async def ensure(content: Manifest) -> int:
        asked.append(content)
        return await real(content)

    cluster.coverage.ensure = ensure  # type: ignore[method-assign]
    cluster.spread(IDS, 2)
    chunks.begin(1, None, 7)  # type: ignore[arg-type]
    assert await chunks.covered(1, manifest(IDS)) == 7 and not asked
    cluster.epoch = 9
    assert await chunks.covered(1, manifest(IDS)) == 9 and len(asked) == 1
    assert await chunks.covered(1, manifest(IDS)) == 9 and len(asked) == 1
    # A put that began before the change may end with the owners of its own time: asked again next time.
    cluster.epoch = 12
    chunks._uploads[1].puts_by_epoch[9] += 1
    assert await chunks.covered(1, manifest(IDS)) == 9
    chunks.inherits(1)
    chunks._uploads[1].puts_by_epoch.clear()
    assert await chunks.covered(1, manifest(IDS)) == 12 and len(asked) == 3
    # What it copies from a version published under the present placement need not be asked for, older content must.
    chunks.inherits(1, 12)
    assert await chunks.covered(1, manifest(IDS)) == 12 and len(asked) == 3
    chunks.inherits(1, 11)
    assert await chunks.covered(1, manifest(IDS)) == 12 and len(asked) == 4


async def test_a_put_whose_copies_were_in_progress_when_members_changed_is_acknowledged_again(tmp_path: Path) -> None:
    """However it went to its owners, along a chain or not: what counts is the epoch in which it began."""
    cluster = Cluster()
    worker = SimpleNamespace(name="w")
    writer = SegmentWriter(tmp_path, "w")
    store = SegmentStore(tmp_path)
    data = b"content"
    chunk_id = blake3(data).digest()
    place = writer.append(chunk_id, data)
    going = trio.Event()
    arrived = trio.Event()
    asked = []

    async def put(chunk: Any, owners: tuple[str, ...], need: Any) -> None:
        going.set()
        await arrived.wait()

    async def request(member: str, op: str, args: dict[str, Any], *, timeout_s: float) -> list[bool]:
        asked.append(member)
        return [True] * len(args["ids"])

    cluster.request = request  # type: ignore[method-assign]
    cluster.coverage._links.request = request  # type: ignore[method-assign]
    replicator: Any = CallbackReplicator()
    replicator.replicate = put
    chunks = Chunks(
        "a",
        store,
        replicator,
        None,
        None,
        lambda: STORING,
        lambda: 3,  # type: ignore[arg-type]
        cluster.coverage,
        fixed_policy(lambda: 2),
        None,  # type: ignore[arg-type]
        InUse(lambda upload: True, lambda file, version: True, None),
        None,
    )  # type: ignore[arg-type]
    chunks.begin(1, worker, 7)  # type: ignore[arg-type]
    content = Manifest(len(data), 0, chunk_id)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(responded, partial(chunks.put, worker, PutChunk(1, chunk_id, *place)))
        await going.wait()
        cluster.epoch = 9
        assert await chunks.covered(1, content) == 7, "asked, but the put may yet end with the owners of before"
        with pytest.raises(RaftmftError, match="not replicated yet"):
            chunks.check_all_held(1)
        asked.clear()
        arrived.set()
    chunks.check_all_held(1)
    assert await chunks.covered(1, content) == 9 and asked, "the owners of now were asked"
    asked.clear()
    assert await chunks.covered(1, content) == 9 and not asked
