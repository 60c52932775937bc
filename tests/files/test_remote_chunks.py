"""A member that does not own a chunk reads it from the workers of its owners, whatever state they are in."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest
from blake3 import blake3

from raftmft.core.manifest import CHUNK_SIZE, MAX_STORED, Manifest
from raftmft.core.members import placement
from raftmft.files.read import content, remote
from raftmft.files.read.content import ChunkReader, Content
from raftmft.files.read.remote import RemoteChunks
from raftmft.files.read.serving import GET, ChunkServer
from raftmft.memory_file import create_memory_file
from raftmft.store.contentkeys import ContentKeys
from raftmft.store.disk import SegmentStore
from raftmft.store.shared_places import SIZE_BYTES, SharedPlaces
from raftmft.transport.connection import RequestRefused
from raftmft.wire.worker.chunks import BadChunk, FetchChunk, LocateChunks
from tests.support.peers.data_peers import Member, run, until

pytestmark = [pytest.mark.slow, pytest.mark.contract("guarantees")]

KEYS = ContentKeys()
KEYS.go_by([bytes(32)], encrypts=True)
OWNERS = [placement.StorageMember(name, 1) for name in "bcd"]


class Host:
    """A worker's reader and server, and a node that records the messages that it gets."""

    def __init__(self, peers: Member) -> None:
        peers.learn(storing=OWNERS)
        self.peers = peers
        self.folder = peers.folder / "chunks"
        self.folder.mkdir()
        self.store = SegmentStore(self.folder)
        self.messages: list[Any] = []
        self.notify = self.messages.append
        self.remote = RemoteChunks(peers, patience_s=600)
        self.reader = ChunkReader(self, str(self.folder), KEYS, self.remote)
        os.ftruncate(fd := create_memory_file("places"), SIZE_BYTES)
        self.places = SharedPlaces(fd)
        os.close(fd)
        ChunkServer(peers, self, self.reader.segments, self.reader.threads).places = self.places
        self.store.index.on_added = self.places.put

    async def request(self, message: Any, operation_id: str = "") -> Any:
        self.messages.append(message)
        return self.store.find_many(message.ids) if isinstance(message, LocateChunks) else b"node"


def put(owners: list[Host], data: bytes, *, encrypts: bool = True) -> bytes:
    stored = KEYS.encrypt(data, memoryview(bytearray(MAX_STORED))) if encrypts else data
    chunk_id = blake3(stored).digest()
    for owner in owners:
        owner.store.append(chunk_id, stored)
    return chunk_id


def ranked(owners: list[Host], chunk_id: bytes) -> list[Host]:
    return sorted(owners, key=lambda host: placement.ranking(chunk_id, OWNERS).index(host.peers.name))


@pytest.fixture
def check(tmp_path: Path) -> Callable[..., None]:
    """Runs a scenario with a member that owns nothing and three owners. Nobody is ever too slow."""

    def run_scenario(scenario: Callable[[Host, list[Host]], Awaitable[None]]) -> None:
        async def with_hosts(*members: Member) -> None:
            hosts = [Host(member) for member in members]
            await scenario(hosts[0], hosts[1:])
            for host in hosts:
                host.store.close()
                host.reader.segments.close()

        run(tmp_path, "abcd", with_hosts)

    return run_scenario


@pytest.mark.parametrize("spare_bytes", [0, content.AHEAD_BELOW_BYTES])
def test_a_file_is_read_ahead_within_limits_and_no_node_is_involved(check, monkeypatch, spare_bytes: int) -> None:
    monkeypatch.setattr(content, "AHEAD_BELOW_BYTES", spare_bytes)

    async def scenario(here: Host, owners: list[Host]) -> None:
        chunks = [bytes([number]) * CHUNK_SIZE for number in range(3)]
        ids = [put(owners, chunk) for chunk in chunks] * 5
        file = Content(here.reader, Manifest(len(ids) * CHUNK_SIZE, ids=b"".join(ids)), [None] * len(ids))
        cache = here.reader.cache
        most_arriving = 0
        for slot in range(len(ids)):
            file.ahead(slot + 1)
            most_arriving = max(most_arriving, len(file._coming.keys() - {slot}))
            assert bytes(await file.chunk(slot)) == chunks[slot % 3]
            assert cache.used_bytes < (content.KEPT_CHUNKS + content.MAX_AHEAD) * CHUNK_SIZE
        file.close()
        assert (most_arriving > 1) == bool(spare_bytes)
        traffic = [len(one.seen) // CHUNK_SIZE for owner in owners for one in owner.peers.accepted]
        assert len(traffic) > 1 and sum(traffic) == len(ids), "several owners are used, and no chunk travels twice"
        assert not any(host.messages for host in (here, *owners))
        await until(lambda: cache.used_bytes == cache.arriving_bytes == 0)

    check(scenario)


def test_missing_and_damaged_copies_are_skipped_and_the_damage_is_reported(check) -> None:
    async def scenario(here: Host, owners: list[Host]) -> None:
        _, damaged, intact = ranked(owners, put([], b"data"))
        chunk_id = put([damaged, intact], b"data")
        place = damaged.store.find(chunk_id)
        with open(damaged.folder / place.segment, "r+b") as segment:
            os.pwrite(segment.fileno(), b"damage", place.offset + 10)
        intact.places.put(chunk_id, *intact.store.find(put([intact], b"it has moved from here")))
        assert await here.reader.content(chunk_id, 4) == b"data"
        await until(lambda: BadChunk(chunk_id, place.segment, place.offset) in damaged.messages)

    check(scenario)


def test_dead_and_hung_owners_are_passed_over_and_then_asked_last(check, monkeypatch) -> None:
    monkeypatch.setattr(remote, "MAX_WAITS", 100_000)

    async def scenario(here: Host, owners: list[Host]) -> None:
        chunk_id = put(owners, b"data")
        unanswered = []
        dead, hung, _ = ranked(owners, chunk_id)
        dead.peers.handle(GET, lambda _: dead.peers.close())
        hung.peers.handle(GET, unanswered.append)
        here.remote.patience_s = 0.01
        assert await here.reader.content(chunk_id, 4) == b"data"
        here.remote.patience_s = 600
        assert await here.reader.content(chunk_id, 4) == b"data"

    check(scenario)


def test_owners_that_all_hang_delay_only_one_chunk(check) -> None:
    async def scenario(here: Host, owners: list[Host]) -> None:
        for owner in owners:
            owner.peers.handle(GET, lambda _: None)
        for patience_s in (0.001, 600):
            here.remote.patience_s = patience_s
            assert await here.reader.content(bytes(32), 4) == b"node"

    check(scenario)


def test_the_node_fetches_what_it_owns_and_what_no_worker_supplies(check) -> None:
    async def scenario(here: Host, owners: list[Host]) -> None:
        chunk_id = put(owners[1:], b"data")
        assert await owners[0].reader.content(chunk_id, 4) == b"node"
        assert await here.reader.content(put([], b"lost"), 4) == b"node"
        here.peers.learn(peers={})  # as with owners of an older version
        assert await here.reader.content(chunk_id, 4) == b"node" and here.messages[-1] == FetchChunk(chunk_id)

    check(scenario)


def test_unknown_locations_are_requested_together_and_only_once(check) -> None:
    async def scenario(here: Host, owners: list[Host]) -> None:
        owners[0].store.index.on_added = None
        ids = [put(owners[:1], bytes([number])) for number in range(20)]
        for _ in range(2):
            replies = await asyncio.gather(*(here.peers.request("b", GET, (one, 1, False)) for one in ids))
            assert [blake3(data).digest() for _, data in replies] == ids
        with pytest.raises(RequestRefused, match="malformed"):
            await here.peers.request("b", GET, (b"short", 1, False))
        assert owners[0].messages == [LocateChunks(ids)]

    check(scenario)


def test_content_that_is_stored_unencrypted_never_bypasses_tls(check) -> None:
    async def scenario(here: Host, owners: list[Host]) -> None:
        data = b"secret" * 20_000
        owner = owners[0]
        for host in (here, owner):
            host.peers.learn(is_direct=True)
        plain = put([owner], data, encrypts=False)
        encrypted = put([owner], data)
        await here.reader.content(plain, len(data))
        await until(lambda: len(owner.peers.accepted) == 2)
        for chunk_id in (plain, encrypted):
            assert await here.reader.content(chunk_id, len(data)) == data
        assert blake3(owner.peers.accepted[1].seen).digest() == encrypted

    check(scenario)


def test_a_near_owner_is_asked_even_if_it_is_busier_than_distant_ones(check) -> None:
    async def scenario(here: Host, owners: list[Host]) -> None:
        peers = here.peers.view.peers
        peers.update({name: peers[name]._replace(tier=1) for name in "bc"})
        ids = [put(owners, bytes([number]) * 100) for number in range(12)]
        assert all(await asyncio.gather(*(here.remote.fetch(chunk_id, 100) for chunk_id in ids)))
        assert [bool(owner.peers.accepted) for owner in owners] == [False, False, True]

    check(scenario)
