"""Memory that is used again never belongs to two at once."""

from __future__ import annotations

import random

from raftmft.store.chunk_memory import MAX_UNUSED, ChunkMemory
from tests.support.peers.peer_nodes import until


def test_a_buffer_is_never_reused_while_a_view_of_it_exists() -> None:
    memory = ChunkMemory()
    chance = random.Random(1)
    held: list[tuple[int, memoryview]] = []
    for number in range(2000):
        view = memory.take()
        view[:8] = view[-8:] = number.to_bytes(8, "big")
        held.append((number, chance.choice((view, view[:8], view[-100:][-8:]))))
        del view
        while held and chance.random() < 0.55:
            number, seen = held.pop(chance.randrange(len(held)))
            assert bytes(seen[:8]) == number.to_bytes(8, "big")
            del seen
    assert len(memory) < 100


def test_only_a_bounded_number_of_unused_buffers_is_kept() -> None:
    memory = ChunkMemory(idle_s=3600)
    held = [memory.take() for _ in range(40)]
    assert len(memory) == 40
    held.clear()
    for _ in range(40):
        memory.take()
    assert len(memory) == MAX_UNUSED


async def test_idle_buffers_are_freed_and_used_ones_stay_intact() -> None:
    memory = ChunkMemory(idle_s=0.01)
    kept, *others = (memory.take() for _ in range(5))
    kept[:4] = b"kept"
    others.clear()
    await until(lambda: len(memory) == 1)
    assert kept[:4] == b"kept"
    del kept
    await until(lambda: len(memory) == 0)
