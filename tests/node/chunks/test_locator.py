"""Locating chunks: members are asked concurrently, silent ones are identified, and answers are not trusted blindly."""

from __future__ import annotations

import pytest

from raftmft.cluster.hello import PeerUnreachable
from raftmft.node.chunks.locator import ASK_LIMIT_S, MAX_IDS, ChunkLocator
from tests.support.node.fake_links import FakeLinks

IDS = [bytes([n]) * 32 for n in range(3)]


async def find_many(ids):
    return ["a place" if chunk_id == IDS[1] else None for chunk_id in ids]


async def test_peers_are_queried_and_local_chunks_are_looked_up_directly() -> None:
    links = FakeLinks(
        {"b": [True, False, True], "c": PeerUnreachable("gone"), "d": [True], "e": "yes", "f": [1, None, True]}
    )
    holders = ChunkLocator("a", links, find_many)  # type: ignore[arg-type]
    assert await holders.who_holds(IDS, ["a", "b", "c", "d", "e", "f"]) == {
        "a": [False, True, False],
        "b": [True, False, True],
        "c": None,
        "d": None,
        "e": None,
        "f": [False, False, True],
    }
    assert set(links.asked) == {(member, ASK_LIMIT_S) for member in "bcdef"}


async def test_a_presumed_copy_counts_without_a_request_unless_its_member_is_absent() -> None:
    links = FakeLinks({"b": [True, False, True]})
    locator = ChunkLocator("a", links, find_many)  # type: ignore[arg-type]
    assert await locator.copies(IDS, ["b", "c"], presumed={"c", "dead"}) == [2, 1, 2]
    assert await locator.copies(IDS, [], presumed={"dead"}) == [0, 0, 0]
    assert links.asked == [("b", ASK_LIMIT_S)]


async def test_peer_queries_are_answered_and_malformed_ones_refused() -> None:
    links = FakeLinks({})
    ChunkLocator("a", links, find_many)  # type: ignore[arg-type]
    assert await links.handler("b", {"ids": IDS}) == [False, True, False]
    assert await links.handler("b", {"ids": []}) == []
    for wrong in ({}, {"ids": 5}, {"ids": [b"short"]}, {"ids": ["x" * 32]}, {"ids": [IDS[0]] * (MAX_IDS + 1)}):
        with pytest.raises(ValueError, match="ids must be"):
            await links.handler("b", wrong)
