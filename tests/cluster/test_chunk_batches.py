"""Batched lookups and appends behave like single ones."""

from contextlib import closing

from raftmft.cluster.local_chunks import LOOKUPS_PER_STEP, LocalChunks
from raftmft.store.disk import SegmentStore
from tests.store.test_contract import chunk


async def test_a_batch_stores_each_chunk_once_and_spares_condemned_ones(tmp_path):
    chunks = [chunk(number, 20) for number in range(2 * LOOKUPS_PER_STEP + 1)]
    ids = [chunk_id for chunk_id, _ in chunks]
    with closing(SegmentStore(tmp_path, reserve_bytes=0)) as store:
        local = LocalChunks(store)
        await local.add(*chunks[0])
        local.condemned.add(ids[0])
        places = await local.add_many(chunks * 2)
        assert len(store) == len(chunks) and not local.condemned
        local.condemned.add(ids[-1])
        assert await local.find_many([*ids, *ids, b"x" * 32]) == [*places, None] and not local.condemned
