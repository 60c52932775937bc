"""What status says the cluster can lose."""

from __future__ import annotations

import dataclasses
from typing import Any

import pytest
from click.testing import CliRunner

from raftmft.cli.cluster.status import status as status_command
from raftmft.cli.common.client import Client
from raftmft.coordination.swim import ActivityReport, ShareStatus
from raftmft.core.members.registry import MemberRow
from raftmft.node.members.status import describe
from tests.support.node.member_facts import ALIVE, FACTS


def status(**changes: Any) -> dict[str, Any]:
    return describe(dataclasses.replace(FACTS, **changes))


def test_a_healthy_cluster_is_reported_as_ok() -> None:
    document = status()
    assert document["verdict"] == "ok" and document["reasons"] == [] and document["leader"] == "n2"
    assert document["can_lose"] == {"members": 1, "disks": 2} and document["under_replicated"] == 0
    assert [m["role"] for m in document["members"]] == ["follower", "leader", "follower"]


@pytest.mark.parametrize(("dead", "tolerated"), [("", 1), ("4", 1), ("45", 0), ("1", 0)])
def test_non_voters_affect_the_tolerated_failures_only_as_copies(dead: str, tolerated: int) -> None:
    members = [MemberRow(f"id{n}", f"n{n}", "h", 1, 1, 1, "f", joined=int(n < 6)) for n in range(1, 7)]
    states = {m.id: "dead" if m.id[-1] in dead else "alive" for m in members}
    document = status(members=members, states=states, voter_limit=3, chunk_count=0)
    assert document["can_lose"]["members"] == tolerated
    assert document["voting"] == {"voters": ["n1", "n2", "n3"], "non_voters": ["n4", "n5"], "quorum": 2, "limit": 3}
    assert [m["role"] for m in document["members"][3:]] == ["non-voter", "non-voter", "learner"]


def test_the_members_that_serve_have_a_score() -> None:
    loads = {
        member: {"sessions": 2, "has_quorum": True, "activity": ActivityReport(workers_percent=100 * (member == "id1"))}
        for member in ALIVE
    }
    members = status(loads=loads, states={**ALIVE, "id3": "dead"})["members"]
    assert [(m["score"], m["score_cause"]) for m in members] == [(20, "workers"), (2, "transfers"), (None, "")]


def test_a_dead_member_degrades_the_cluster() -> None:
    document = status(states={**ALIVE, "id3": "dead"})
    assert document["verdict"] == "degraded" and document["reasons"] == ["member n3 is dead"]
    assert document["can_lose"] == {"members": 0, "disks": 0} and document["under_replicated"] == 50


@pytest.mark.parametrize("state", ["suspect", "dead"])
def test_the_last_report_of_a_member_that_is_not_alive_is_not_shown(state: str) -> None:
    load = {"disk_mib": 9, "disk_free": 9, "room_mib": 9, "live_mib": 9, "cpu": 0.5, "sessions": 9, "missing_chunks": 9}
    alive, _, gone = status(states={**ALIVE, "id3": state}, loads=dict.fromkeys(ALIVE, load))["members"]
    assert [(one["disk"], one["is_reporting"]) for one in (alive, gone)] == [("fine", True), ("unknown", False)]
    figures = [key for key in alive if key.endswith("_bytes") and alive[key]] + ["load", "sessions", "missing_chunks"]
    assert len(figures) == 7 and not any(gone[key] for key in figures)


def test_a_member_that_has_not_reported_yet_has_an_unknown_disk() -> None:
    assert {member["disk"] for member in status(loads={})["members"]} == {"unknown"}


def test_the_copies_on_a_dead_member_are_explained() -> None:
    dead = {**ALIVE, "id3": "dead"}
    assert status()["under_replicated_note"] == status(states=dead, chunk_count=0)["under_replicated_note"] == ""
    note = status(states=dead)["under_replicated_note"]
    assert note.startswith("up to 50 chunks have a copy on n3") and "too few members are left" in note
    assert "other members replace them" in status(states=dead, replicas=2)["under_replicated_note"]


def printed(monkeypatch: pytest.MonkeyPatch, document: dict[str, Any]) -> Any:
    monkeypatch.setattr(Client, "get", lambda *_: document)
    return CliRunner().invoke(status_command, ["--data-dir", "d"], standalone_mode=False, catch_exceptions=False)


ENTRY = {"kind": "syslog", "count": 1, "text": "It fails.", "command": "raftmft audit syslog show"}
TARGET = {"name": "far", "age_seconds": None, "running": None, "schedule": "", "verify_every_s": 0, "warnings": []}


@pytest.mark.parametrize(
    ("problem", "text"),
    [
        ({"attention": [ENTRY]}, "It fails.\n  Next: raftmft audit syslog show"),
        ({"reasons": ["it failed"], "backups": [TARGET | {"warnings": ["it failed"]}]}, "it failed"),
        ({"backups": [TARGET | {"storage_warning": "it is below /tmp"}]}, "it is below /tmp"),
        ({"paused": {"text": "Nothing runs."}}, "PAUSED: Nothing runs."),
        ({"reasons": ["rule a is broken"], "attention": [ENTRY | {"kind": "broken-rules"}]}, "rule a is broken"),
    ],
)
def test_the_first_line_counts_each_problem_of_a_healthy_cluster_once(monkeypatch, problem, text) -> None:
    done = printed(monkeypatch, status() | problem)
    verdict, attention, *_ = done.output.split("\n\n")
    assert done.return_value == 0 and verdict.startswith("cluster c: ok, but 1 problem needs attention\ncan lose ")
    assert attention == f"Needs attention:\n- {text}"


def test_the_details_of_raft_come_last(monkeypatch) -> None:
    verdict, members, details = printed(monkeypatch, status()).output.split("\n\n")
    assert verdict.startswith("cluster c: ok\ncan lose ") and members.startswith("name ") and "commit index" in details


def test_without_a_quorum_the_command_separates_what_may_be_outdated(monkeypatch) -> None:
    done = printed(monkeypatch, status(has_quorum=False) | {"attention": [ENTRY]})
    assert done.return_value == 4 and done.output.startswith("cluster c: no-quorum; 2 problems need attention\n")
    assert " is unreachable\nAs last known to this node:\n- It fails.\n" in done.output


def test_the_command_prints_no_figures_of_a_dead_member(monkeypatch) -> None:
    loads = {member: {"disk_mib": 9} for member in ALIVE}
    shown = printed(monkeypatch, status(loads=loads, states={**ALIVE, "id3": "dead"})).output
    assert "up to 50 chunks under-replicated" in shown and "not among those still to copy" in shown
    assert [line.split() for line in shown.splitlines() if line.startswith("n3")] == [
        "n3 active ? dead ? ? ? ?".split(),
        "n3 unknown ? ? ? ? ?".split(),
    ]


def test_under_replicated_chunks_degrade_the_cluster() -> None:
    document = status(loads={**FACTS.loads, "id1": {"missing_chunks": 7, "share": ShareStatus.UNCHECKED}})
    assert document["verdict"] == "degraded" and document["under_replicated"] == 7
    assert document["can_lose"] == {"members": 1, "disks": 1}


def test_a_missing_majority_or_leader_is_reported_as_no_quorum() -> None:
    document = status(has_quorum=False, states={"id1": "alive", "id2": "dead", "id3": "dead"})
    assert document["verdict"] == "no-quorum" and document["can_lose"]["members"] == 0
    assert status(leader=None)["verdict"] == "no-quorum"


def disks(*loads: dict[str, Any], **changes: Any) -> dict[str, Any]:
    return status(loads={f"id{number}": load for number, load in enumerate(loads, 1)}, **changes)


def test_disks_that_fill_up_are_reported_and_full_ones_degrade_the_cluster() -> None:
    well = {"disk": 0, "disk_mib": 1000, "disk_free": 500 << 20, "room_mib": 400}
    filling = {**well, "disk": 1, "disk_free": 50 << 20, "room_mib": 30}
    document = disks(well, well, filling)
    assert document["verdict"] == "ok" and document["reasons"] == ["n3: disk 95 % full"]
    assert [m["disk"] for m in document["members"]] == ["fine", "fine", "filling"]
    assert document["room_bytes"] == 400 << 20, "30 MiB with three copies, and the rest with two"
    document = disks(well, well, {**filling, "disk": 2})
    assert document["verdict"] == "degraded" and document["reasons"] == ["n3: disk full, accepts no new content"]
    assert disks(well, {**well, "disk": 3}, well)["reasons"] == [], "the health of n2 decides, and not one long sync"


def test_chunks_of_a_full_member_are_not_under_replicated_if_others_can_store_them() -> None:
    full = {"disk": 2, "missing_chunks": 9}
    assert disks({}, {}, full)["under_replicated"] == 9, "nobody can: all three are its owners"
    document = disks({}, {}, full, replicas=2)
    assert document["under_replicated"] == 0 and document["to_copy"]["chunks"] == 9
    assert "9 chunks for members without disk space" in document["under_replicated_note"]


def test_the_remaining_copy_time_is_that_of_the_slowest_member() -> None:
    slow = {"missing_chunks": 3000, "copied_per_min": 750}
    quick = {"missing_chunks": 120, "copied_per_min": 60}
    assert disks(slow, quick, content_bytes=50 << 20)["to_copy"] == {
        "chunks": 3120,
        "bytes": 3120 << 20,
        "seconds": 240,
    }
    assert disks(slow, {"missing_chunks": 1})["to_copy"]["seconds"] is None
    assert disks()["to_copy"] == {"chunks": 0, "bytes": 0, "seconds": 0}


def test_the_remaining_time_allows_for_files_of_other_sizes() -> None:
    small = {"missing_chunks": 100_000, "missing_bytes": 400 << 20}
    after_large = {**small, "copied_per_min": 6000, "copied_bytes_per_s": 100 << 20}
    assert disks(after_large)["to_copy"] == {"chunks": 100_000, "bytes": 400 << 20, "seconds": 19}
    assert disks(after_large, repair_bytes_per_s=100 << 20)["to_copy"]["seconds"] == 4
    large = {"missing_chunks": 1000, "missing_bytes": 1000 << 20}
    after_small = {**large, "copied_per_min": 300_000, "copied_bytes_per_s": 20 << 20}
    assert disks(after_small)["to_copy"]["seconds"] == 10
    assert disks(after_small, repair_bytes_per_s=50 << 20)["to_copy"]["seconds"] == 20
