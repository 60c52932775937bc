"""A chunk that is on this node's disk and on its way to others takes no memory in the worker any more."""

from __future__ import annotations

import asyncio
import gc
import os
import threading
import weakref
from pathlib import Path
from typing import Any

import pytest

from raftmft.core.manifest import CHUNK_SIZE, EMPTY
from raftmft.files.read.content import ChunkReader, Content
from raftmft.files.write.buffers import Budget
from raftmft.files.write.chunk_writer import MAX_KEPT_OFFERS, ChunkWriter
from raftmft.files.write.saves import Saves
from raftmft.files.write.slots import SlotTable
from raftmft.store.contentkeys import ContentKeys
from raftmft.wire.worker.chunks import OfferChunk, PutChunk
from tests.support.steady_clock import GUARD_S

pytestmark = pytest.mark.slow

WINDOW = 4


class Watched(bytearray):
    """A buffer that one can hold weakly."""


class SlowOwners:
    """A link to a node whose other owners do not answer before they are let."""

    def __init__(self) -> None:
        self.asked = 0
        self.answer = asyncio.Event()

    async def request(self, message: OfferChunk | PutChunk) -> bool | None:
        if isinstance(message, OfferChunk):
            return False
        self.asked += 1
        await self.answer.wait()
        return None


async def run(folder: Path) -> None:
    link: Any = (owners := SlowOwners())
    writer = ChunkWriter(link, str(folder), "w", 64 << 20, lambda _: None)
    reader = ChunkReader(link, str(folder))
    budget = Budget()
    saves = Saves(writer, SlotTable(Content(reader, EMPTY)), budget, 1, WINDOW, lambda _: None)
    seen = []
    for number in range(WINDOW):
        data = Watched(bytes([number]) * CHUNK_SIZE)
        seen.append(weakref.ref(data))
        saves.begin(number, data, None)
        del data
    kept = asyncio.create_task(writer.store(1, last := Watched(b"index" * 1000), is_index=True))
    seen.append(weakref.ref(last))
    del last
    while owners.asked < WINDOW + 1:
        await asyncio.sleep(0)
    await writer.append(b"next")  # the thread that appends holds a job until it turns to the next
    gc.collect()
    assert [held() is None for held in seen] == [True] * len(seen), "bytes are kept while they are copied"
    owners.answer.set()
    await saves.acknowledged()
    await kept


def test_a_chunk_is_freed_from_memory_while_it_is_being_replicated(tmp_path: Path) -> None:
    asyncio.run(asyncio.wait_for(run(tmp_path), 60))


def test_a_bounded_number_of_offered_chunks_are_encrypted_only_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    keys = ContentKeys()
    encrypted = []
    keys.go_by([bytes(32)], encrypts=True)
    encrypt = keys.encrypt
    monkeypatch.setattr(keys, "encrypt", lambda data, room: encrypted.append(data) or encrypt(data, room))
    contents = [os.urandom(CHUNK_SIZE) for _ in range(MAX_KEPT_OFFERS + 2)]

    async def main() -> None:
        link: Any = SlowOwners()
        writer = ChunkWriter(link, str(tmp_path), "w", 64 << 20, lambda _: None, keys)
        reader = ChunkReader(link, str(tmp_path), keys)
        stored = await asyncio.gather(*(writer.offer(1, content, None, ()) for content in contents))
        assert [encrypted.count(content) for content in contents] == [1] * MAX_KEPT_OFFERS + [2, 2]
        for content, (chunk_id, place) in zip(contents, stored, strict=True):
            assert bytes(await reader.content(chunk_id, CHUNK_SIZE, place)) == content

    asyncio.run(main())


def test_much_unsynced_data_starts_a_sync(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftmft.files.write.chunk_writer.EARLY_SYNC_BYTES", 1000)

    async def main() -> None:
        link: Any = SlowOwners()
        writer = ChunkWriter(link, str(tmp_path), "w", 64 << 20, lambda _: None)
        synced = threading.Event()
        monkeypatch.setattr(writer._segments, "sync", synced.set)
        await writer.append(bytes(1000))
        assert not synced.is_set()
        await writer.append(b"more")
        assert await asyncio.to_thread(synced.wait, GUARD_S)

    asyncio.run(main())
