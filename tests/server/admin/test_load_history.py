"""A node that has just started takes the charts' past from the others."""

from __future__ import annotations

from types import SimpleNamespace

from raftmft.server.panel.history import LoadHistory


async def test_history_is_fetched_from_another_member_if_the_first_has_none() -> None:
    pasts = {"fresh": []}
    asked = []

    async def request(member: str, kind: str, timeout_s: float) -> list:
        asked.append(member)
        return pasts[member]

    links = SimpleNamespace(
        on_message=lambda *_: None, handle=lambda *_: None, connected=lambda: frozenset(pasts), request=request
    )
    history = LoadHistory("me", links, lambda: (0, 0, 0, 0), "")
    await history.fetch_past()
    pasts["old"] = [(600, {"me": [1, 2, 3, 4]})]
    await history.fetch_past()
    await history.fetch_past()
    assert [values for _, values in history.samples] == [{"me": [1, 2, 3, 4]}]
    assert asked == ["fresh", "old"], "each once"
