"""Workers send, forward and store copies over real data connections. Their nodes are scripted."""

from __future__ import annotations

import asyncio
import errno
import os
import threading
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from blake3 import blake3

from raftmft.core.manifest import CHUNK_SIZE
from raftmft.core.members.placement import StorageMember
from raftmft.errors import RaftmftError
from raftmft.files.write import outbox
from raftmft.files.write.chunk_writer import ChunkWriter
from raftmft.files.write.outbox import Encoded
from raftmft.store.reader import SegmentReader
from raftmft.store.segments import Location, SegmentWriter
from raftmft.wire.worker.chunks import PutChunk
from raftmft.wire.worker.copies import ChunksSent, CopiesDelayed, CopiesStored, PutHeldChunk, SendChunk, TouchChunks
from raftmft.worker import copy_receiver
from raftmft.worker.copy_receiver import CopyReceiver
from raftmft.worker.copy_sender import CopySender
from tests.support.peers.data_peers import Member, run, until
from tests.support.steady_clock import GUARD_S

pytestmark = [pytest.mark.slow, pytest.mark.contract("guarantees")]

DATA = os.urandom(100_000)
ID = blake3(DATA).digest()


class Host:
    """A worker, and the node at the other end of its link. Each copy fills a segment."""

    def __init__(self, peers: Member) -> None:
        link: Any = self
        self.peers = peers
        self.folder = peers.folder / "chunks"
        self.broken = list[str]()
        self.writer = ChunkWriter(link, str(self.folder), "w", 1 << 20, self.broken.append)
        self.sender = CopySender(link, peers, self.writer.outbox, str(self.folder))
        self.segments = SegmentWriter(self.folder, "w.copies", len(DATA))
        self.receiver = CopyReceiver(link, peers, self.segments, self.broken.append)
        self.indexed = []
        self.results = {}
        self.delays = []
        self.asked = []
        self.may_index = asyncio.Event()
        self.error = ""
        self.is_owner = False
        self.may_index.set()

    async def request(self, message: Any) -> Any:
        self.asked.append(type(message))
        if self.error:
            raise RaftmftError(self.error)
        if isinstance(message, CopiesStored):
            assert not self.segments.unsynced_bytes
            await self.may_index.wait()
            self.indexed += message.copies
        return [bool(self.indexed)] * len(message.ids) if isinstance(message, TouchChunks) else not self.is_owner

    def notify(self, message: ChunksSent | CopiesDelayed) -> None:
        if isinstance(message, CopiesDelayed):
            self.delays.append(message.unsynced_bytes)
        else:
            self.results |= {(order, member): refusal for order, member, refusal in message.results}
            self.results |= {(order, ""): reason for order, reason in message.failures}

    def send(self, order: int, members: str, data: bytes = DATA, chunk_id: bytes = ID) -> None:
        chunk = Encoded(chunk_id, data, False)
        self.sender.send(SendChunk(order, chunk_id, self.writer.outbox.hold(chunk), list(members)))

    async def result(self, order: int, member: str) -> str:
        await until(lambda: (order, member) in self.results)
        return self.results[order, member]


def with_hosts(scenario):
    def test(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        run(tmp_path, "abc", lambda *members: scenario(*map(Host, members), monkeypatch))

    return test


@with_hosts
async def test_a_copy_is_acknowledged_and_its_segment_finished_only_after_it_is_indexed(a, b, c, _) -> None:
    a.send(0, "b")
    assert await a.result(0, "b") == ""
    b.may_index.clear()
    a.send(1, "bc")
    assert await a.result(1, "c") == ""
    await until(lambda: len(b.asked) == 2)
    assert (1, "b") not in a.results and not list(b.folder.glob("*.hint"))
    b.may_index.set()
    assert await a.result(1, "b") == ""
    await until(lambda: list(b.folder.glob("*.hint")))
    for host in (b, c):
        assert SegmentReader(host.folder).read(host.indexed[-1][1], ID) == DATA


@with_hosts
async def test_only_a_long_series_of_full_chunks_waits_to_be_stored_in_batches(a, b, _, monkeypatch) -> None:
    full = bytes(CHUNK_SIZE)
    waits = []

    async def next_arrives(_: float) -> None:
        waits.append(waiting := len(b.receiver._waiting))
        a.send(4 + waiting, "b", full, blake3(full).digest())
        await until(lambda: len(b.receiver._waiting) > waiting)

    monkeypatch.setattr(copy_receiver, "asyncio", SimpleNamespace(**{**vars(asyncio), "sleep": next_arrives}))
    for order in range(5):
        assert not waits
        a.send(order, "b", full, blake3(full).digest())
        assert await a.result(order, "b") == ""
    a.send(8, "b")
    assert await a.result(8, "b") == ""
    assert (waits, len(b.indexed), len(b.asked)) == ([1, 2, 3], 9, 6)


@with_hosts
async def test_a_stalled_member_does_not_delay_the_one_before_it(a, b, c, monkeypatch) -> None:
    monkeypatch.setattr(copy_receiver, "MAX_FORWARDED_CHUNKS", 1)
    c.may_index.clear()
    a.send(0, "bc")
    a.send(1, "bc")
    assert await a.result(0, "b") == await a.result(1, "b") == ""
    assert "waiting to be forwarded" in await a.result(1, "c")
    c.peers.close()
    assert "failed" in await a.result(0, "c")
    c.may_index.set()
    a.send(2, "cb")
    assert await a.result(2, "b") == ""


@with_hosts
async def test_a_copy_is_refused_for_damaged_data_a_forwarding_loop_or_lack_of_space(a, b, c, _) -> None:
    a.send(0, "b", DATA[::-1])
    a.send(1, "b")
    a.send(2, "ba")
    assert "hash" in await a.result(0, "b") and await a.result(1, "b") == "" and "loop" in await a.result(2, "")
    b.segments.reserve_bytes = 1 << 60
    c.error = "the index is full"
    a.send(3, "bc")
    assert "disk is full" in await a.result(3, "b") and c.error in await a.result(3, "c")
    assert len(b.indexed) == 1 and not b.broken


@with_hosts
async def test_a_slow_sync_is_reported_and_a_failed_one_is_not_acknowledged(a, b, _, monkeypatch) -> None:
    may_fail = threading.Event()

    def sync(_: int) -> None:
        may_fail.wait(GUARD_S)
        raise OSError(errno.EIO, "failed")

    monkeypatch.setattr(os, "fdatasync", sync)
    a.send(0, "b")
    await until(lambda: b.delays)
    may_fail.set()
    assert "check the disk" in await a.result(0, "b")
    assert b.broken and not b.indexed and (b.delays[0], b.delays[-1]) == (len(DATA), 0)


@with_hosts
async def test_a_stored_chunk_is_appended_again_unless_all_users_share_chunks(a, b, c, _) -> None:
    c.receiver.deduplicates = True
    for order in range(2):
        a.send(order, "bc")
        assert await a.result(order, "b") == await a.result(order, "c") == ""
    assert (len(b.indexed), len(c.indexed)) == (2, 1)


@with_hosts
async def test_a_chunk_of_other_owners_is_appended_only_if_the_outbox_is_full(a, b, _, monkeypatch) -> None:
    monkeypatch.setattr(outbox, "MAX_OUTBOX_BYTES", len(DATA))
    a.peers.learn(storing=[StorageMember("b", 1)])
    (_, held), (_, place) = await a.writer.append(DATA), await a.writer.append(DATA)
    assert isinstance(held, int) and isinstance(place, Location)
    a.sender.send(SendChunk(0, ID, place, ["b"]))
    assert await a.result(0, "b") == ""
    a.error = "no quorum"
    with pytest.raises(RaftmftError):
        await a.writer.put(1, ID, held)
    assert not a.writer.outbox.used_bytes


@with_hosts
async def test_a_member_that_has_just_become_an_owner_stores_and_syncs_its_copy(a, *_) -> None:
    a.peers.learn(storing=[StorageMember("b", 1)])
    a.is_owner = True
    await a.writer.store(1, DATA)
    assert a.asked == [PutHeldChunk, PutChunk]
    assert not a.writer._segments.unsynced_bytes and not a.writer.outbox.used_bytes
