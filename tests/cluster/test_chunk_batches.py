"""Batched lookups and appends behave like single ones."""

from contextlib import closing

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
