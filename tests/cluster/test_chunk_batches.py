"""Batched lookups and appends behave like single ones."""

from contextlib import closing

import pytest

from raftmft.cluster.local_chunks import LOOKUPS_PER_STEP, LocalChunks
from raftmft.store.disk import SegmentStore
from tests.support.store.chunks import chunk


async def test_a_batch_is_stored_and_a_lookup_cancels_the_pending_deletion_of_its_chunks(tmp_path):
    chunks = [chunk(number, 20) for number in range(2 * LOOKUPS_PER_STEP + 1)]
    ids = [chunk_id for chunk_id, _ in chunks]
    with closing(SegmentStore(tmp_path, reserve_bytes=0)) as store:
        local = LocalChunks(store)
        places = await local.add_many(chunks)
        assert [(one, store.read(place, one)) for one, place in zip(ids, places, strict=True)] == chunks
        local.condemned.add(ids[-1])
        assert await local.find_many([*ids, b"x" * 32]) == [*places, None] and not local.condemned


async def test_a_small_chunk_in_the_page_cache_is_read_without_a_thread(tmp_path, monkeypatch):
    chunk_id, data = chunk(1, 4096)
    with closing(SegmentStore(tmp_path, reserve_bytes=0)) as store:
        local = LocalChunks(store)
        place = await local.add(chunk_id, data)
        assert await local.read(chunk_id) == data  # opens the segment
        if store.read_cached(place, chunk_id) is None:
            pytest.skip("this file system does not support RWF_NOWAIT")
        monkeypatch.setattr(store, "read", None)
        assert await local.read(chunk_id) == data
