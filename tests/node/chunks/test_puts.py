"""The node indexes a chunk that a worker reports only if the chunk is there, and drops it if it proves damaged."""

from __future__ import annotations

import os
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest
import trio
from blake3 import blake3

from raftmft.cluster.replicator import NoSpaceLeft, NotEnoughHolders
from raftmft.core.manifest import CHUNK_SIZE, MAX_STORED
from raftmft.core.members.placement import StorageMember
from raftmft.errors import RaftmftError, TemporaryOutage
from raftmft.node.chunks.chunks import Chunks
from raftmft.node.chunks.inuse import InUse
from raftmft.node.chunks.outgoing import OutgoingCopies
from raftmft.store.disk import SegmentStore
from raftmft.store.errors import ChunkCorrupt
from raftmft.store.writer import SegmentWriter
from raftmft.wire.worker.chunks import PutChunk
from raftmft.wire.worker.copies import PutHeldChunk
from tests.support.node.layouts import fixed_policy
from tests.support.node.serving import CallbackReplicator, responded

pytestmark = pytest.mark.slow

WORKER: Any = SimpleNamespace(name="w")


class Member(CallbackReplicator):
    """The member "a", whose worker has appended one chunk for upload 1. Its replicator only verifies the chunk."""

    def __init__(self, folder: Path, members: str, size: int = MAX_STORED) -> None:
        self.data = os.urandom(size)
        self.sent = list[bytes]()
        self.id = blake3(self.data).digest()
        self.store = SegmentStore(folder)  # first, or it would wait for the writer of the segment to end
        self.place = SegmentWriter(folder, "w").append(self.id, self.data)
        self.request = PutChunk(1, self.id, *self.place)
        other: Any = self
        self.chunks = Chunks(
            "a",
            self.store,
            other,
            other,
            other,
            lambda: [StorageMember(m, 1) for m in members],
            lambda: 3,
            other,
            fixed_policy(lambda: 2),
            other,
            InUse(lambda _: True, lambda *_: True, other),
            OutgoingCopies(other, other, self.store.read_unverified),
        )
        self.chunks.begin(1, WORKER, 7)

    def epoch(self) -> int:
        return 7

    async def replicate(self, chunk: Any, *_: object) -> None:
        self.sent.append(bytes(await chunk.read()))
        if blake3(self.sent[-1]).digest() != chunk.id:
            raise ChunkCorrupt("the copy does not match its hash")


@pytest.mark.parametrize("size", [10, CHUNK_SIZE - 1, MAX_STORED])
async def test_a_put_replicates_exactly_the_bytes_of_its_chunk(tmp_path: Path, size: int) -> None:
    member = Member(tmp_path, "abc", size)
    await responded(partial(member.chunks.put, WORKER, member.request))
    assert member.sent == [member.data] and member.store.find(member.id) == member.place
    member.chunks.check_all_held(1)


async def test_a_damaged_chunk_fails_the_upload_and_leaves_the_index(tmp_path: Path) -> None:
    member = Member(tmp_path, "abc")
    with open(tmp_path / member.place.segment, "r+b") as segment:
        os.pwrite(segment.fileno(), bytes(100), member.place.offset)
    with pytest.raises(ChunkCorrupt):
        await responded(partial(member.chunks.put, WORKER, member.request))
    assert member.store.find(member.id) is None
    with pytest.raises(RaftmftError, match="does not match its hash"):
        member.chunks.check_all_held(1)


@pytest.mark.parametrize("error", [NoSpaceLeft("full"), NotEnoughHolders("slow")])
async def test_the_error_of_a_failed_upload_has_the_condition_of_its_put(tmp_path: Path, error: RaftmftError) -> None:
    member = Member(tmp_path, "abc")
    member.replicate = AsyncMock(side_effect=error)
    with pytest.raises(type(error)):
        await responded(partial(member.chunks.put, WORKER, member.request))
    with pytest.raises(RaftmftError, match=str(error)) as failed:
        member.chunks.check_all_held(1)
    assert failed.value.condition == error.condition


async def test_an_owner_with_space_does_not_accept_a_chunk_that_is_only_in_memory(tmp_path: Path) -> None:
    member = Member(tmp_path, "abc")
    assert not await responded(partial(member.chunks.put_held, WORKER, PutHeldChunk(1, member.id, 1, len(member.data))))
    assert not member.sent


async def test_a_chunk_whose_upload_has_ended_is_not_indexed(tmp_path: Path) -> None:
    member = Member(tmp_path, "abc")
    member.chunks.end(1)
    with pytest.raises(RaftmftError, match="has ended"):
        await responded(partial(member.chunks.put, WORKER, member.request))
    assert member.store.find(member.id) is None


def test_the_only_member_checks_the_location_and_answers_without_a_task(tmp_path: Path) -> None:
    member = Member(tmp_path, "a")
    replies = list[None]()
    reply: Any = SimpleNamespace(send=replies.append)
    member.chunks.put(WORKER, member.request, reply)
    assert replies == [None] and member.store.find(member.id) == member.place
    member.chunks.check_all_held(1)
    with pytest.raises(ChunkCorrupt):
        member.chunks.put(WORKER, PutChunk(1, bytes(32), *member.place), reply)
    assert member.store.find(bytes(32)) is None
    with pytest.raises(RaftmftError, match="is not the chunk"):
        member.chunks.check_all_held(1)


async def test_a_fetch_that_takes_too_long_is_a_temporary_outage(tmp_path: Path, autojump_clock: object) -> None:
    member = Member(tmp_path, "abc")
    member.fetch = lambda _: trio.sleep_forever()
    with pytest.raises(TemporaryOutage, match="could not be fetched"):
        await member.chunks.fetch(WORKER, SimpleNamespace(id=member.id))
