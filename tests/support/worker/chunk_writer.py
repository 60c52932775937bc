"""A ChunkWriter whose link and segments check the order of syncs and requests."""

from __future__ import annotations

import asyncio
import random
import threading
from pathlib import Path
from typing import Any

from raftmft.cluster.replicator import NoSpaceLeft
from raftmft.core.manifest import EMPTY, Manifest
from raftmft.files.read.content import ChunkReader
from raftmft.files.write.buffers import Budget
from raftmft.files.write.checkpoint import CheckpointTimings
from raftmft.files.write.chunk_writer import ChunkWriter
from raftmft.files.write.upload import Upload
from raftmft.store.contentkeys import ContentKeys
from raftmft.store.errors import StoreBroken, StoreFull
from raftmft.store.segments import Location, SegmentReader, SegmentWriter
from raftmft.wire.worker.message import Notification
from raftmft.wire.worker.uploads import Base, Begun
from tests.support.worker import manifests


class Account:
    """The link and the segments of a ChunkWriter, with the rule checked at every checkpoint and publish."""

    def __init__(self, folder: Path, rng: random.Random) -> None:
        self.rng = rng
        self.folder = folder
        self.segments = SegmentWriter(folder, "w", 64 << 20)
        self.lock = threading.Lock()
        self.appended: set[bytes] = set()
        self.durable: set[bytes] = set()
        self.held: set[bytes] = set()
        self.places: dict[bytes, Location] = {}
        self.committed: list[tuple[str, Manifest]] = []
        self.elsewhere: dict[bytes, bytes] = {}
        self.full_after: int | None = None
        self.others_are_full = False
        self.breaks = False

    # the segments
    unsynced_bytes = 0  # no early sync, so that only a checkpoint or a publish makes a chunk durable

    def append(self, chunk_id: bytes, data: Any) -> Location:
        if self.full_after is not None and len(self.appended) >= self.full_after:
            raise StoreFull("the disk is full")
        place = self.segments.append(chunk_id, data)
        with self.lock:
            self.appended.add(chunk_id)
        return place

    def sync(self) -> None:
        with self.lock:
            covered = set(self.appended)
        if self.breaks:
            raise StoreBroken("fdatasync failed")
        self.segments.sync()
        with self.lock:
            self.durable |= covered

    # the link
    async def request(self, message: Any, operation_id: str = "") -> Any:
        op = message.NAME
        for _ in range(self.rng.randrange(4)):
            await asyncio.sleep(0)
        if op == "chunk.put":
            self.places[message.id] = Location(message.segment, message.offset, message.length)
            await asyncio.sleep(self.rng.random() * 0.003)
            self.held.add(message.id)
        elif op == "chunk.offer":
            with self.lock:
                return message.id in self.durable & self.held
        elif op == "chunk.locate":
            return [self.places.get(i) for i in message.ids]
        elif op == "chunk.pass":
            if self.others_are_full:
                raise NoSpaceLeft("No space left: no other member could keep a chunk")
            await asyncio.sleep(self.rng.random() * 0.003)
            self.elsewhere[message.id] = bytes(message.data)
            with self.lock:
                self.durable.add(message.id)
            self.held.add(message.id)
        elif op == "chunk.fetch":
            return self.elsewhere[message.id]
        elif op in ("fs.publish", "fs.checkpoint"):
            manifest = message.content
            problem = manifest.problem() if op == "fs.publish" else manifest.checkpoint_problem()
            assert problem is None, problem
            ids = set(self.all_ids(manifest))
            with self.lock:
                assert ids <= self.durable, f"{op} before the chunks are durable"
            assert ids <= self.held, f"{op} before the chunks are held by enough members"
            self.committed.append((op, manifest))
        return None

    def notify(self, message: Notification) -> None:
        pass

    def all_ids(self, manifest: Manifest) -> list[bytes]:
        return manifest.index_ids() + manifests.data_ids(manifest, self.read)

    def read(self, chunk_id: bytes) -> bytes:
        if chunk_id in self.elsewhere:
            return self.elsewhere[chunk_id]
        reader = SegmentReader(self.folder)
        data = reader.read(self.places[chunk_id], chunk_id)
        reader.close()
        return data

    def content(self, manifest: Manifest) -> bytes:
        return manifests.content_of(manifest, self.read, ContentKeys())


def make(account: Account, folder: Path, broken: list[str], *, window: int = 4) -> Upload:
    link: Any = account
    writer = ChunkWriter(link, str(folder), "other", 64 << 20, broken.append)
    writer._segments = account  # type: ignore[assignment]
    begun = Begun(1, 0, 0o100644, Base(0, EMPTY, []))
    return Upload(
        link,
        writer,
        ChunkReader(link, str(folder)),
        Budget(3),
        1,
        begun,
        CheckpointTimings(),
        window=window,
        is_append=False,
        is_truncated=True,
    )
