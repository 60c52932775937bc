"""Only a leader whom a majority follows leases bandwidth, and only that of its own term. In virtual time."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest
import trio
import trio.testing

from raftmft.errors import NoQuorum
from raftmft.node.services.bandwidth import Bandwidth, Lessor
from raftmft.wire.leases import DOWN, UP, Amount, Note

RATE = 1000


class Raft:
    """A driver, whose barriers go as `fate` says."""

    def __init__(self, fate: str = "leads") -> None:
        self.fate = fate
        self.term = 1
        self.barriers = 0

    def status(self) -> Any:
        return SimpleNamespace(role="follower" if self.fate == "follows" else "leader", term=self.term)

    async def barrier(self, timeout_s: float) -> None:
        self.barriers += 1
        if self.fate == "cut off":
            raise NoQuorum("no quorum")
        self.term += self.fate == "deposed meanwhile"


def leased(raft: Any, terms: int = 1) -> list[int]:
    """In each term two members want all for a second, and then nothing for a minute."""
    sizes: list[int] = []
    lessor = Lessor(raft, lambda _: [("all", RATE, 0)], lambda _, note: sizes.append(sum(a.size for a in note.amounts)))

    async def main() -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(lessor.run)
            for _ in range(terms):
                for _ in range(9):
                    for member in "ab":
                        lessor.wanted(member, Note("w", 0.0, [Amount(1, "anna", UP, 10**6)], []))
                    await trio.sleep(1 / 8)
                await trio.sleep(60)
                raft.term += 1
            nursery.cancel_scope.cancel()

    trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))
    return sizes


def test_each_term_begins_with_empty_buckets() -> None:
    assert sum(leased(Raft(), terms=2)) == 2 * RATE


def test_lease_rounds_run_only_while_there_is_demand() -> None:
    leased(raft := Raft())
    assert raft.barriers == 9


@pytest.mark.parametrize("fate", ["follows", "cut off", "deposed meanwhile"])
def test_only_a_confirmed_leader_grants_leases(fate: str) -> None:
    assert leased(Raft(fate)) == []


def test_a_worker_is_notified_of_limits_at_a_login_and_when_they_change() -> None:
    told: list[Any] = []
    link: Any = SimpleNamespace(notify=lambda limited: told.append(limited.sessions), on_message=lambda *_: None)
    worker: Any = SimpleNamespace(sessions={1: "anna", 2: "bert"}, limited=[], link=link)
    rates = {"anna": [("anna", RATE, 0)], "bert": []}
    bandwidth = Bandwidth("a", link, Raft(), rates.__getitem__, lambda: [worker])  # type: ignore[arg-type]
    bandwidth.entered(worker, "anna")

    async def main() -> None:
        for rates["bert"] in ([], [("bert", 0, RATE)]):
            assert told == [[(1, "anna", UP)]]
            bandwidth.changed()
            with trio.move_on_after(1):
                await bandwidth.run()

    trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))
    assert told[1:] == [[(1, "anna", UP), (2, "bert", DOWN)]]
