"""What clients have in hand, and for how long: the answer on which other members delete copies."""

from __future__ import annotations

import pytest
import trio
import trio.testing
from blake3 import blake3

from raftmft.core.manifest import CHUNK_SIZE, INLINE_IDS, Manifest
from raftmft.errors import RaftmftError
from raftmft.node.chunks.inuse import MAX_KEYS, InUse, key_of, keys_of, pack_keys, unpack_keys
from tests.support.task_steps import StepMeter


def ids_of(*numbers: int) -> list[bytes]:
    return [blake3(bytes([number])).digest() for number in numbers]


def content(*numbers: int) -> Manifest:
    return Manifest(len(numbers) * CHUNK_SIZE, 0, b"".join(ids_of(*numbers)))


class World:
    """`live`: uploads that the state lists. `current`: versions that it names. `indexes`: index chunks."""

    def __init__(self) -> None:
        self.live = {1, 2}
        self.current = set[tuple[int, int]]()
        self.indexes = dict[bytes, bytes]()
        self.in_use = InUse(self.live.__contains__, lambda file, version: (file, version) in self.current, self.read)

    async def read(self, index_id: bytes) -> bytes:
        if index_id not in self.indexes:
            raise RaftmftError("lost")
        return self.indexes[index_id]

    async def uses(self, *numbers: int) -> list[int]:
        keys = {key_of(chunk_id): number for number, chunk_id in zip(numbers, ids_of(*numbers), strict=True)}
        return sorted(keys[key] for key in await self.in_use.among(set(keys)))


@pytest.fixture
def world() -> World:
    return World()


async def test_the_chunks_of_an_upload_are_in_use_until_it_leaves_the_state(world):
    world.in_use.begun(1, content(1, 2))
    for chunk_id in ids_of(3, 4):
        world.in_use.stores(1, chunk_id)
    assert await world.uses(1, 2, 3, 4, 5) == [1, 2, 3, 4]
    world.in_use.ended(1)  # its publish may still be under way
    assert await world.uses(1, 3, 5) == [1, 3]
    world.live.remove(1)
    assert await world.uses(1, 3, 5) == []


async def test_a_synced_upload_uses_only_its_new_version_and_later_chunks(world):
    world.in_use.begun(1, content(1))
    world.in_use.stores(1, ids_of(2)[0])
    stored = world.in_use.stored(1)
    world.in_use.stores(1, ids_of(3)[0])
    world.in_use.goes_on(1, content(4), stored)
    assert await world.uses(1, 2, 3, 4) == [3, 4]


async def test_an_open_version_is_in_use_after_it_leaves_the_state(world):
    world.current.add((7, 70))
    world.in_use.opened(5, -1, 7, 70, content(1))
    assert await world.uses(1) == []
    world.current.clear()
    assert await world.uses(1) == [1]
    world.in_use.closed(5, -1)
    assert await world.uses(1) == []
    world.in_use.opened(5, 9, 7, 70, content(1))
    world.in_use.over(5)
    assert await world.uses(1) == []


async def test_index_chunks_are_expanded_and_an_unreadable_one_keeps_all_chunks_in_use(world):
    (index_id,) = ids_of(99)
    world.indexes[index_id] = b"".join(ids_of(1, 2))
    world.in_use.opened(5, 9, 7, 70, Manifest((INLINE_IDS + 1) * CHUNK_SIZE, 1, index_id))
    assert await world.uses(1, 3, 99) == [1, 99]
    world.indexes.clear()
    assert await world.uses(1, 3, 99) == [1, 3, 99]


async def test_an_answer_waits_for_requests_that_may_give_content_to_a_worker(world, nursery):
    answers = []

    async def ask() -> None:
        answers.append(await world.uses(1))

    with world.in_use.asking():
        nursery.start_soon(ask)
        await trio.testing.wait_all_tasks_blocked()
        assert not answers
        world.in_use.opened(5, 9, 7, 70, content(1))
    await trio.testing.wait_all_tasks_blocked()
    assert answers == [[1]]


def test_chunk_keys_survive_encoding_and_malformed_ones_are_refused():
    ids = ids_of(1, 2, 3)
    keys = keys_of(b"".join(ids))
    assert keys == [key_of(chunk_id) for chunk_id in ids] and keys_of(b"") == []
    assert unpack_keys(pack_keys(keys)) == set(keys)
    for nonsense in (None, "x", b"1234567", bytes(8 * (MAX_KEYS + 1))):
        with pytest.raises(ValueError, match="keys must be"):
            unpack_keys(nonsense)


async def test_a_query_yields_within_a_huge_upload_and_sees_content_that_moves_meanwhile(world):
    meter = StepMeter()
    stored, moved = map(key_of, ids_of(1, 2))

    class Keys(set):
        def intersection(self, others):
            meter.add(len(others))
            world.in_use.inherits(1, content(2))
            world.in_use.closed(7, 1)
            return super().intersection(others)

    world.in_use.begun(1)
    world.in_use.opened(7, 1, 1, 1, content(2))
    for chunk_id in ids_of(0) * 100_000 + ids_of(1):
        world.in_use.stores(1, chunk_id)
    assert await world.in_use.among(Keys({stored, moved})) == {stored, moved}
    assert meter.total > 100_000 and meter.most < 40_000
