"""What it costs to read a large file that is in the page cache."""

from __future__ import annotations

import asyncio
import os

import pytest
from blake3 import blake3

from raftmft.core.manifest import CHUNK_SIZE, INLINE_IDS, Manifest
from raftmft.files.read.content import ChunkReader, Content
from raftmft.store import reader
from raftmft.store.disk import SegmentStore
from raftmft.wire.worker.chunks import BadChunk

CHUNKS = [bytes([number]) * CHUNK_SIZE for number in range(3)]


class Node:
    """Locates chunks, and records the reports of damaged ones."""

    def __init__(self, folder):
        self.folder = folder
        self.store = SegmentStore(folder)
        self.damaged = []
        self.notify = self.damaged.append

    async def request(self, message):
        return self.store.find_many(message.ids)

    def put(self, data):
        self.store.append(chunk_id := blake3(data).digest(), data)
        return chunk_id

    def open(self, slots):
        ids = [self.put(chunk) for chunk in CHUNKS] * (slots // len(CHUNKS))
        manifest = Manifest(slots * CHUNK_SIZE, 0, b"".join(ids))
        if slots > INLINE_IDS:
            manifest = Manifest(manifest.size, 1, self.put(manifest.ids))
        return Content(ChunkReader(self, str(self.folder)), manifest, self.store.find_many(manifest.id_list()))


@pytest.fixture
def node(tmp_path, monkeypatch):
    monkeypatch.setattr(reader, "_RWF_NOWAIT", 0)  # not every file system supports the flag
    node = Node(tmp_path)
    yield node
    node.store.close()


@pytest.mark.parametrize("slots", [6, 3 * INLINE_IDS], ids=["without an index", "with an index"])
def test_cached_chunks_are_read_ahead_without_a_task(node, slots):
    async def count_waits():
        file = node.open(slots)
        waits = 0
        for slot in range(slots):
            waits += file.peek(slot) is None
            assert await file.chunk(slot) == CHUNKS[slot % 3]
            await asyncio.sleep(0)
            file.ahead(slot + 1)
        return waits

    assert asyncio.run(count_waits()) <= 1 + slots // 64, "only locating further chunks needs a task"


def test_a_reader_that_is_never_blocked_still_yields_to_the_event_loop(node):
    async def chunks_per_iteration():
        file = node.open(3 * INLINE_IDS)
        counts = [0]

        def next_iteration():
            counts.append(0)
            asyncio.get_running_loop().call_soon(next_iteration)

        next_iteration()
        for slot in range(3 * INLINE_IDS):
            file.ahead(slot + 1)
            await file.chunk(slot)
            counts[-1] += 1
        return counts

    assert max(asyncio.run(chunks_per_iteration())) <= 3


def test_a_damaged_chunk_that_is_read_ahead_is_reported_and_another_copy_is_used(node):
    async def read_second():
        file = node.open(6)
        place = node.store.find(chunk_id := blake3(CHUNKS[1]).digest())
        with open(node.folder / place.segment, "r+b") as segment:
            os.pwrite(segment.fileno(), b"damage", place.offset + 10)
        node.store.forget(chunk_id, place)
        node.put(CHUNKS[1])
        await file.chunk(0)
        file.ahead(1)
        assert await file.chunk(1) == CHUNKS[1]
        assert node.damaged == [BadChunk(chunk_id, place.segment, place.offset)]

    asyncio.run(read_second())
