"""When all members are slow, chunks are not sent more often than necessary."""

from __future__ import annotations

from typing import Any

import trio

from raftmft.cluster.replicator import LATENCY_KEPT_S, STALL_S, Replicator
from raftmft.core.manifest import CHUNK_SIZE


async def test_overload_causes_no_further_copies_but_a_hung_owner_does(autojump_clock: Any) -> None:
    sent = {}
    hung = set()

    async def chain(members: Any, chunk_id: bytes, _: bytes, on_result: Any) -> None:
        sent[chunk_id].extend(members)
        await trio.sleep(1000 if members[0] in hung else 1.5 * STALL_S)
        for member in members:
            on_result(member, "")

    async def put() -> str:
        chunk_id = len(sent).to_bytes(32)  # a copy of the previous chunk may start just as its put returns
        sent[chunk_id] = []
        await replicator.put(chunk_id, lambda: bytes(CHUNK_SIZE), "bc", 2)
        return "".join(sorted(sent[chunk_id]))

    replicator = Replicator("a", chain, lambda _: True, lambda _: True, lambda _: "bcde")
    async with trio.open_nursery() as nursery:
        await nursery.start(replicator.run)
        assert "d" in await put()
        assert [await put() for _ in range(3)] == ["bc"] * 3
        await trio.sleep(LATENCY_KEPT_S)
        assert "d" in await put(), "an earlier overload is forgotten"
        hung.add("b")
        assert "d" in await put()
        nursery.cancel_scope.cancel()


async def test_an_avoided_owner_gets_only_copies_that_no_other_member_can_take(autojump_clock: Any) -> None:
    sent = []
    alive = set("bcd")

    async def chain(members: Any, _: bytes, __: bytes, on_result: Any) -> None:
        sent.extend(members)
        for member in members:
            on_result(member, "")

    replicator = Replicator("a", chain, alive.__contains__, alive.__contains__, lambda _: "bcd", is_avoided="b".__eq__)
    async with trio.open_nursery() as nursery:
        await nursery.start(replicator.run)
        for need, dead, expected in ((2, "", "cd"), (1, "d", "c"), (2, "d", "bc")):
            sent.clear()
            alive.discard(dead)
            await replicator.put(bytes(32), lambda: bytes(CHUNK_SIZE), "bc", need)
            assert sorted(sent) == list(expected)
        nursery.cancel_scope.cancel()
