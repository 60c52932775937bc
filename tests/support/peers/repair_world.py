"""A repairer with a real chunk store and one other member."""

from __future__ import annotations

import os

import trio
from blake3 import blake3

from raftmft.cluster.fetcher import ChunkFetcher
from raftmft.cluster.local_chunks import LocalChunks
from raftmft.cluster.repair_queue import RepairQueue
from raftmft.cluster.repairer import Marker, Repairer
from raftmft.core.manifest import CHUNK_SIZE, Manifest
from tests.support.peers.peer_nodes import MemoryStorage


class World:
    """The published files of a cluster, one other member that holds their chunks, and this member."""

    def __init__(self, folder, **times) -> None:
        self.remote: dict[bytes, bytes] = {}
        self.published: list[tuple[int, Manifest]] = []
        self.applied = 0
        self.placement = 1
        self.asked: list[bytes] = []
        self.last_copies: set[bytes] = set()
        self.owned = lambda chunk_id: True
        self.storage = MemoryStorage()
        self.local_chunks = LocalChunks(self.storage)
        self.fetcher = ChunkFetcher(
            "n1", self.get, self.local_chunks, lambda m: True, lambda i: ("n2", "n1"), get_many=self.get_many
        )
        self.batches: list[int] = []
        self.path = folder / "held"
        self.times = {"settle_s": 0.0, "period_s": 0.02, "retry_s": 0.02, **times}
        self.repairer = self.make()

    def make(self) -> Repairer:
        return Repairer(
            self.since,
            lambda i: self.owned(i),
            lambda: self.applied,
            self.local_chunks,
            self.fetcher,
            Marker(self.path),
            placement=lambda: self.placement,
            copies=self.count_copies,
            queue=RepairQueue(self.path.with_name("queue")),
            **self.times,
        )

    async def count_copies(self, ids: list[bytes]) -> list[int]:
        await trio.lowlevel.checkpoint()
        return [1 if chunk_id in self.last_copies else 2 for chunk_id in ids]

    def since(self, index: int, limit: int):
        later = [found for found in self.published if found[0] > index]
        return later[:limit] + [found for found in later[limit:] if found[0] == later[limit - 1][0]]

    async def get(self, member: str, chunk_id: bytes):
        self.asked.append(chunk_id)
        await trio.lowlevel.checkpoint()
        data = self.remote.get(chunk_id)
        return data and bytearray(data)

    async def get_many(self, member: str, ids):
        self.asked += ids
        self.batches.append(len(ids))
        await trio.lowlevel.checkpoint()
        return [self.remote.get(chunk_id, b"") for chunk_id in ids]

    def publish_tiny(self, files: int) -> list[bytes]:
        ids = [self.add(os.urandom(50)) for _ in range(files)]
        for chunk_id in ids:
            self.publish(Manifest(50, 0, chunk_id))
        return ids

    def add(self, data: bytes) -> bytes:
        chunk_id = blake3(data).digest()
        self.remote[chunk_id] = data
        return chunk_id

    def publish(self, manifest: Manifest) -> int:
        self.applied += 1
        self.published.append((self.applied, manifest))
        return self.applied

    def publish_small(self, count: int = 1) -> list[bytes]:
        ids = [self.add(os.urandom(50)) for _ in range(count)]
        self.publish(Manifest(CHUNK_SIZE * count, 0, b"".join(ids)))
        return ids

    def publish_large(self, count: int) -> tuple[list[bytes], bytes]:
        ids = [self.add(os.urandom(40)) for _ in range(count)]
        index_id = self.add(b"".join(ids))
        self.publish(Manifest(CHUNK_SIZE * count, 1, index_id))
        return ids, index_id
