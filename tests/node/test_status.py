"""What status says the cluster can lose."""

from __future__ import annotations

import dataclasses
from typing import Any

from raftmft.core.members.registry import MemberRow
from raftmft.node.members.status import Facts, describe

THREE = [MemberRow(f"id{n}", f"n{n}", "h", 1, 1, 1, "f") for n in (1, 2, 3)]
ALIVE = {m.id: "alive" for m in THREE}
FACTS = Facts(
    "c", THREE, ALIVE, {m.id: {"sessions": 2, "missing_chunks": 0} for m in THREE}, {}, "id2", 4, 99, True, 3, 50,
    ("id1", "id2", "id3"),
)


def status(**changes: Any) -> dict[str, Any]:
    return describe(dataclasses.replace(FACTS, **changes))


def test_all_well() -> None:
    document = status()
    assert document["verdict"] == "ok" and document["reasons"] == [] and document["leader"] == "n2"
    assert document["can_lose"] == {"members": 1, "disks": 2} and document["under_replicated"] == 0
    assert [m["role"] for m in document["members"]] == ["follower", "leader", "follower"]


def test_a_dead_member() -> None:
    document = status(states={**ALIVE, "id3": "dead"})
    assert document["verdict"] == "degraded" and document["reasons"] == ["member n3 is dead"]
    assert document["can_lose"] == {"members": 0, "disks": 0} and document["under_replicated"] == 50


def test_chunks_still_to_be_copied() -> None:
    document = status(loads={"id1": {"missing_chunks": 7}})
    assert document["verdict"] == "degraded" and document["under_replicated"] == 7
    assert document["can_lose"] == {"members": 1, "disks": 1}


def test_no_quorum() -> None:
    document = status(has_quorum=False, states={"id1": "alive", "id2": "dead", "id3": "dead"})
    assert document["verdict"] == "no-quorum" and document["can_lose"]["members"] == 0
    assert status(leader=None)["verdict"] == "no-quorum"


def disks(*loads: dict[str, Any], **changes: Any) -> dict[str, Any]:
    return status(loads={f"id{number}": load for number, load in enumerate(loads, 1)}, **changes)


def test_disks_that_fill_up_are_told_and_full_ones_degrade_the_cluster() -> None:
    well = {"disk": 0, "disk_mib": 1000, "disk_free": 500 << 20, "room_mib": 400}
    filling = {**well, "disk": 1, "disk_free": 50 << 20, "room_mib": 30}
    document = disks(well, well, filling)
    assert document["verdict"] == "ok" and document["reasons"] == ["n3: disk 95 % full"]
    assert [m["disk"] for m in document["members"]] == ["fine", "fine", "filling"]
    assert document["room_bytes"] == 400 << 20, "30 MiB with three copies, and the rest with two"
    document = disks(well, well, {**filling, "disk": 2})
    assert document["verdict"] == "degraded" and document["reasons"] == ["n3: disk full, accepts no new content"]
    assert disks(well, {**well, "disk": 3}, well)["reasons"] == ["n2: disk does not respond"]


def test_what_a_full_member_is_owed_is_no_copy_too_few_while_others_stand_in() -> None:
    full = {"disk": 2, "missing_chunks": 9}
    assert disks({}, {}, full)["under_replicated"] == 9, "nobody can: all three are its owners"
    document = disks({}, {}, full, replicas=2)
    assert document["under_replicated"] == 0 and document["to_copy"]["chunks"] == 9


def test_how_long_copying_will_take() -> None:
    slow, quick = {"missing_chunks": 3000, "copied_per_min": 750}, {"missing_chunks": 120, "copied_per_min": 60}
    assert disks(slow, quick, content_bytes=50 << 20)["to_copy"] == {
        "chunks": 3120, "bytes": 3120 << 20, "seconds": 240}
    assert disks(slow, {"missing_chunks": 1})["to_copy"]["seconds"] is None
    assert disks()["to_copy"] == {"chunks": 0, "bytes": 0, "seconds": 0}
