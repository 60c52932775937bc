"""How many must hold a chunk: the write quorum; less only where, with witnesses, a minority would stop all writes."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from raftmft.core.members.registry import MemberRow
from raftmft.node.members.view import ClusterView


def view(modes: str, away: str = "", quorum: bool = True, zones: str = "") -> Any:
    """Members a, b, c... with modes by letter (s stores, w witness, l learner), and zones; those in `away` are gone."""
    rows = [
        MemberRow(
            chr(97 + i),
            chr(97 + i),
            "h",
            1,
            1,
            1,
            "f",
            "witness" if mode == "w" else "active",
            joined=int(mode != "l"),
            zone=zones[i : i + 1],
        )
        for i, mode in enumerate(modes)
    ]
    voters = tuple(row.id for row in rows if row.joined)
    machine = SimpleNamespace(is_bootstrapped=True, options={"replicas": 3})
    seen: Any = {row.id: SimpleNamespace(state="dead" if row.id in away else "alive", load=None) for row in rows}
    made = ClusterView(
        SimpleNamespace(me="a", replicas=3),
        SimpleNamespace(machine=machine),  # type: ignore[arg-type]
        SimpleNamespace(has_quorum=lambda: quorum, leader=lambda: "a", voters=lambda: voters),
        SimpleNamespace(rows=lambda: tuple(rows)),
    )  # type: ignore[arg-type]
    gossip: Any = SimpleNamespace(view=lambda: seen, state_of=lambda member: seen[member].state)
    made.listen_to(gossip, lambda: None, lambda member: False)
    return made


@pytest.mark.parametrize(
    ("modes", "away", "quorum", "expected"),
    [
        ("sss", "", True, 2),
        ("sss", "b", True, 2),
        ("sss", "bc", True, 2),
        ("sssss", "de", True, 2),
        ("ss", "b", True, 2),
        ("ssw", "", True, 2),
        ("ssw", "c", True, 2),
        ("ssw", "b", True, 1),
        ("ssw", "b", False, 2),
        ("sssww", "bc", True, 1),
        ("sssww", "b", True, 2),
        ("ssl", "b", True, 2),
        ("s", "", True, 1),
        ("sww", "", True, 1),
    ],
)
def test_the_write_quorum_is_reduced_only_in_clusters_with_witnesses(
    modes: str, away: str, quorum: bool, expected: int
) -> None:
    assert view(modes, away, quorum).write_quorum() == expected


def test_a_member_that_no_longer_stores_is_asked_last_for_a_chunk() -> None:
    made = view("sswsw")
    assert made.places(b"x" * 32) == (*made.ranking(b"x" * 32), "c", "e") and len(made.ranking(b"x" * 32)) == 3


@pytest.mark.parametrize(("away", "full"), [("b", ""), ("", "b"), ("", "")])
def test_an_owner_that_is_away_or_full_is_replaced_from_its_zone(away: str, full: str) -> None:
    made = view("ssssss", away, zones="xxyyzz")
    for number in range(50):
        chunk_id = number.to_bytes(32, "big")
        order = made.takers(chunk_id, lambda member: member != full)
        assert sorted(order) == list("abcdef")
        if away or full:
            assert order[-1] == "b" and "a" in order[:3]
            assert {*order[:3]} - {"a"} == {*made.ranking(chunk_id)[:3]} - {"a", "b"}, "the other zones' owners stay"
        else:
            assert order == made.ranking(chunk_id)


def test_an_active_link_overrides_gossip() -> None:
    made = view("ssw", "b")
    made._hears = lambda member: member == "b"
    assert made.write_quorum() == 2


@pytest.mark.parametrize(("voters", "is_inline"), [("abc", False), ("abcde", True)])
def test_an_inline_upload_needs_a_majority_as_large_as_the_write_quorum(voters: str, is_inline: bool) -> None:
    made = view("sssss")
    made._state.machine.options["replicas"] = 5
    made._driver.voters = lambda: tuple(voters)
    assert made.can_store(lambda _: True) == is_inline
