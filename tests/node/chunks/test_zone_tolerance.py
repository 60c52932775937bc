"""Which zone can be lost, by its votes and by its content, checked against the actual placement of chunks."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import product

import pytest

from raftmft.cli.cluster.status import describe_missing_zones, describe_zones
from raftmft.coordination.swim import ShareStatus
from raftmft.core.members.placement import StorageMember, owners
from raftmft.core.members.registry import MemberRow
from raftmft.node.members.facts import StatusFacts
from raftmft.node.members.status import describe

pytestmark = pytest.mark.slow


def zones(places: str, replicas: int = 3, dead: Sequence[str] = (), trailing: Sequence[str] = ()) -> list[dict]:
    """Each word, like a1, is a member: its zone is the letter ("-": none), and one in upper case is a witness."""
    names = places.split()
    rows = [
        MemberRow(
            name, name, "h", 1, 1, 1, "f", "witness" if name.isupper() else "active", zone=name[0].lower().strip("-")
        )
        for name in names
    ]
    states = {name: "dead" if name in dead else "alive" for name in names}
    loads = {name: {"share": ShareStatus.TRAILING if name in trailing else ShareStatus.COMPLETE} for name in names}
    return describe(StatusFacts("c", rows, states, loads, {}, names[0], 1, 1, True, replicas, 50, names))["zones"]


def lost(places: str, replicas: int = 3, **conditions: Sequence[str]) -> dict[str, str]:
    """Zone -> why it cannot be lost; "" if it can."""
    found = zones(places, replicas, **conditions)
    assert all(zone["can_lose"] == (not zone["reason"]) for zone in found)
    return {zone["name"]: zone["reason"] for zone in found}


VOTES = "the remaining voters would have no quorum"


def test_nothing_is_reported_without_zones() -> None:
    assert lost("-1 -2 -3") == {} and describe_zones([]) == []


def test_any_one_of_three_zones_can_be_lost() -> None:
    assert lost("a1 b1 c1") == {"a": "", "b": "", "c": ""}
    assert lost("a1 a2 b1 b2 c1 c2", 2) == {"a": "", "b": "", "c": ""}
    assert lost("a1 -2 -3") == {"a": ""}


def test_a_zone_loss_is_tolerated_only_if_a_majority_of_voters_remains() -> None:
    assert lost("a1 a2 b1") == {"a": VOTES, "b": ""}
    assert lost("a1 b1 c1", dead=["c1"]) == {"a": VOTES, "b": VOTES, "c": ""}
    assert lost("a1 b1 C1") == {"a": "", "b": "", "c": ""}, "a witness has a vote, too"


def test_each_chunk_must_have_a_copy_elsewhere() -> None:
    copies = "it may contain all copies of a chunk"
    assert lost("a1 b1 c1", 1) == {"a": copies, "b": copies, "c": copies}
    assert lost("a1 b1 c1", trailing=["c1"])["a"] == "", "each chunk was acknowledged in two zones"
    copying = "content is still being checked or copied on b2"
    assert lost("a1 a2 b1 b2 W1", trailing=["b2"]) == {"a": copying, "b": "", "w": ""}
    assert lost("a1 b1 b2 c1 c2", 2, dead=["b1"])["a"] == "the only other copies may be on b1"


@pytest.mark.parametrize("replicas", [1, 2, 3, 4])
def test_the_reported_zone_tolerance_matches_the_actual_placement(replicas: int) -> None:
    for sizes in product(range(4), repeat=3):
        places = [f"{zone}{n}" for zone, size in zip("abc", sizes, strict=True) for n in range(size)]
        if len(places) < replicas:
            continue
        storing = [StorageMember(place, 100, place[0]) for place in places]
        held = [owners(n.to_bytes(32, "big"), storing, replicas) for n in range(100)]
        witnesses = [f"W{n}" for n in range(len(places) + 1)]  # so many that votes are no matter
        for zone, why_not in lost(" ".join([*places, *witnesses]), replicas).items():
            if zone != "w":
                assert bool(why_not) == any({place[0] for place in owning} == {zone} for owning in held), places


def test_zone_tolerance_is_described_in_readable_lines() -> None:
    def lines(places: str, replicas: int = 3) -> list[str]:
        return describe_zones(zones(places, replicas))

    assert lines("a1 b1 c1") == ["tolerates the loss of any one zone: a (a1), b (b1), c (c1)"]
    assert lines("a1 a2 b1") == [
        "tolerates the loss of zone b (b1)",
        f"cannot tolerate the loss of zone a (a1, a2): {VOTES}",
    ]


def test_members_without_a_zone_are_named_if_others_have_one():
    members = [{"name": name} for name in ("a1", "b1", "b2")]
    assert describe_missing_zones({"members": members, "zones": []}) == []
    assert describe_missing_zones({"members": members, "zones": [{"members": ["a1", "b1", "b2"]}]}) == []
    (line,) = describe_missing_zones({"members": members, "zones": [{"members": ["b1"]}]})
    assert "a1, b2 (raftmft member set-zone)" in line
