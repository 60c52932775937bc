"""Durable means synced after the append, whoever appended; one sync serves all that wait."""

from __future__ import annotations

import threading

import pytest
import trio
import trio.testing
from blake3 import blake3

from raftmft.cluster.local_chunks import INLINE_BYTES, ChunkDamaged, LocalChunks
from raftmft.errors import RaftmftError
from tests.support.peers.peer_nodes import MemoryStorage, until
from tests.support.steady_clock import steady_clock  # noqa: F401


def chunk(seed: int, size: int = 1000) -> tuple[bytes, bytes]:
    data = seed.to_bytes(4, "big") * (size // 4)
    return blake3(data).digest(), data


async def test_put_returns_only_when_the_chunk_is_durable(nursery):
    storage = MemoryStorage()
    local_chunks = LocalChunks(storage)
    await nursery.start(local_chunks.run)
    for seed, size in ((1, 100), (2, INLINE_BYTES * 2)):
        chunk_id, data = chunk(seed, size)
        await local_chunks.put(chunk_id, data)
        assert chunk_id in storage.survivors()
        assert await local_chunks.read(chunk_id) == data
    syncs = storage.syncs
    await local_chunks.put(*chunk(1, 100))  # held and durable: no further sync
    assert storage.syncs == syncs


async def test_a_duplicate_of_an_unsynced_worker_chunk_waits_for_a_sync_of_its_segment(nursery):
    storage = MemoryStorage()
    local_chunks = LocalChunks(storage)
    await nursery.start(local_chunks.run)
    chunk_id, data = chunk(1)
    storage.append(chunk_id, data, segment="worker-1")
    assert chunk_id not in storage.survivors()
    await local_chunks.put(chunk_id, data)
    assert chunk_id in storage.survivors() and len(storage.chunks) == 1


async def test_touching_a_durable_chunk_still_waits_for_a_new_sync(nursery):
    storage = MemoryStorage()
    gate = threading.Semaphore(1)
    storage.before_sync = lambda: gate.acquire(timeout=60)
    local_chunks = LocalChunks(storage)
    await nursery.start(local_chunks.run)
    chunk_id, data = chunk(1)
    await local_chunks.put(chunk_id, data)
    answers = []
    assert not local_chunks.touch(b"n" * 32, answers.append)
    assert local_chunks.touch(chunk_id, answers.append)
    await trio.testing.wait_all_tasks_blocked()
    assert answers == [] and storage.syncs == 1
    gate.release()
    await until(lambda: answers == [""])
    assert storage.syncs == 2 and len(storage.chunks) == 1


async def test_a_duplicate_chunk_is_appended_again_only_on_request(nursery):
    storage = MemoryStorage()
    local_chunks = LocalChunks(storage)
    await nursery.start(local_chunks.run)
    for size in (100, INLINE_BYTES * 2):
        chunk_id, data = chunk(1, size)
        first = await local_chunks.add(chunk_id, data)
        assert await local_chunks.add(chunk_id, data) == first
        assert (await local_chunks.add(chunk_id, data, again=True)).offset == first.offset + size


async def test_puts_that_arrive_during_a_sync_share_the_next_sync(nursery):
    storage = MemoryStorage()
    gate = threading.Semaphore(0)
    storage.before_sync = lambda: gate.acquire(timeout=60)
    local_chunks = LocalChunks(storage)
    await nursery.start(local_chunks.run)
    done = []

    async def put(seed):
        await local_chunks.put(*chunk(seed))
        done.append(seed)

    nursery.start_soon(put, 0)
    await until(lambda: storage.chunks)
    await trio.testing.wait_all_tasks_blocked()
    for seed in range(1, 20):
        nursery.start_soon(put, seed)
    await until(lambda: len(storage.chunks) == 20)
    assert done == []
    gate.release()
    await until(lambda: done == [0])  # what came during the first sync is not covered by it
    gate.release()
    await until(lambda: len(done) == 20)
    assert storage.syncs == 2


async def test_a_wrong_hash_is_never_stored(nursery):
    storage = MemoryStorage()
    local_chunks = LocalChunks(storage)
    for size in (1000, INLINE_BYTES * 2):
        with pytest.raises(ChunkDamaged):
            await local_chunks.add(b"i" * 32, bytes(size))
    assert not storage.chunks


async def test_a_failed_sync_fails_all_that_wait_and_stops_the_node():
    storage = MemoryStorage()
    storage.before_sync = lambda: (_ for _ in ()).throw(OSError(5, "I/O error"))
    local_chunks = LocalChunks(storage)
    refused = []

    async def put(seed):
        with pytest.raises(RaftmftError, match="the chunk is not durable"):
            await local_chunks.put(*chunk(seed))
        refused.append(seed)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(put, 1)
        nursery.start_soon(put, 2)
        await until(lambda: len(storage.chunks) == 2)
        with pytest.raises(OSError, match="I/O error"):
            await local_chunks.run()
    assert len(refused) == 2
    with pytest.raises(RaftmftError):
        await local_chunks.put(*chunk(3))
    assert not storage.survivors()


async def test_a_damaged_copy_is_dropped_and_never_served(nursery):
    storage = MemoryStorage()
    local_chunks = LocalChunks(storage)
    await nursery.start(local_chunks.run)
    chunk_id, data = chunk(1)
    await local_chunks.put(chunk_id, data)
    storage.damage(chunk_id)
    with pytest.raises(ChunkDamaged):
        await local_chunks.read(chunk_id)
    assert local_chunks.find(chunk_id) is None and await local_chunks.read(chunk_id) is None
    assert local_chunks.damaged == 1
