"""The last step of a sweep spares the chunks of files that are published while it reads an index chunk."""

from unittest.mock import Mock

from raftmft.node.chunks.sweep import RecentReferences, Sweeper
from raftmft.store.format import Location

FIRST_INDEX, SECOND_INDEX, FIRST_DATA, SECOND_DATA, GARBAGE = (bytes([number]) * 32 for number in range(5))


async def test_a_large_file_that_is_published_during_the_read_keeps_its_chunks():
    names = RecentReferences()
    place = Location("node-1.seg", 80, 1)
    unpublished = [SECOND_INDEX]
    names.index_ids.append(FIRST_INDEX)

    async def read_index(index_id):
        if unpublished:
            names.index_ids.append(unpublished.pop())
        return {FIRST_INDEX: FIRST_DATA, SECOND_INDEX: SECOND_DATA}[index_id]

    condemned = {chunk_id: [place] for chunk_id in (FIRST_DATA, SECOND_DATA, GARBAGE)}
    sweeper = Mock(
        _read_index=read_index,
        _local_chunks=Mock(condemned=set(condemned), dropped=0),
        dropped_chunks=0,
        dropped_bytes=0,
    )
    await Sweeper._drop(sweeper, condemned, names)
    sweeper._storage.drop.assert_called_once_with(GARBAGE, place)
