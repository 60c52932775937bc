"""The failure tolerance, the verdict and the guards count only working members and proven copies."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from raftmft.coordination.health import MemberCondition, MemberHealth
from raftmft.coordination.swim import CopyLag, DiskStatus, Reach, ShareStatus, member_tag
from raftmft.core.members.registry import MemberRow
from raftmft.node.members.commit_watch import CommitWatch
from raftmft.node.members.facts import StatusFacts
from raftmft.node.members.faults import why_not
from raftmft.node.members.redundancy import why_needed
from raftmft.node.members.status import describe
from raftmft.server.attention.copy_lag import copy_lag_attention
from raftmft.server.autoscaling.policy import Pods, why_not_fewer

pytestmark = pytest.mark.contract(13)


def facts(members: str, **changes: Any) -> StatusFacts:
    """Each word describes one voter in a zone of its own: "ok", "full", "cut", a mode, a condition or a share."""
    words = {f"n-{number}": word for number, word in enumerate(members.split())}
    rows = [
        MemberRow(
            name, name, "h", 1, 1, 1, "f", word if word in ("witness", "draining", "leaving") else "active", zone=name
        )
        for name, word in words.items()
    ]
    cut = tuple(member_tag(name) for name, word in words.items() if word == "cut")
    loads = {
        name: {
            "has_quorum": True,
            "share": ShareStatus.__members__.get(word.upper(), ShareStatus.COMPLETE),
            "disk": DiskStatus.FULL if word == "full" else DiskStatus.FINE,
            "reach": Reach(cut if word == "cut" else (), is_short=word == "short"),
        }
        for name, word in words.items()
    }
    health = {
        name: MemberHealth(MemberCondition(word), "why")
        for name, word in words.items()
        if word in list(MemberCondition)
    }
    return replace(
        StatusFacts(
            "c", rows, dict.fromkeys(words, "alive"), loads, {}, "n-0", 1, 1, True, 3, 50, list(words), health=health
        ),
        **changes,
    )


@pytest.mark.parametrize(
    ("members", "replicas", "tolerated", "note"),
    [
        ("ok ok ok", 3, 1, ""),
        ("ok ok ok", 2, 1, ""),
        ("ok ok ok", 1, 0, "only 1 copy"),
        ("ok ok ok ok ok", 3, 2, ""),
        ("ok ok ok ok ok", 2, 1, "only 2 copies"),
        ("ok " * 7, 3, 2, "only 3 copies"),
        ("ok ok ok ok slow", 3, 1, ""),
        ("ok ok ok ok slow", 2, 0, "only 1 copy"),
        ("ok ok unchecked", 3, 1, ""),
        ("ok ok unchecked", 2, 0, "on n-2"),
        ("ok unchecked unchecked", 3, 0, "n-1, n-2"),
        ("trailing trailing trailing", 3, 1, ""),
        ("ok trailing unchecked", 3, 0, "n-1, n-2"),
        ("ok ok ok ok trailing", 3, 1, "on n-4"),
        ("ok ok ok ok short", 3, 1, "only 2 copies"),
        ("ok ok ok stalled unchecked", 3, 0, "on n-4"),
        ("ok ok witness", 3, 1, ""),
        ("ok trailing witness", 3, 0, "n-1"),
        ("ok ok full", 3, 0, "stored on 2 members"),
        ("ok draining draining", 3, 0, "served by 1 member"),
        ("ok cut cut", 3, 0, "links of n-1, n-2"),
        ("ok ok ok cut cut", 3, 1, "links"),
        ("lost lost lost", 3, 0, "on no member"),
        ("unreported unreported ok", 3, 1, ""),
    ],
)
def test_the_failure_tolerance_is_the_lowest_of_its_limits(
    members: str, replicas: int, tolerated: int, note: str
) -> None:
    status = describe(facts(members, replicas=replicas))
    assert status["can_lose"]["members"] == tolerated
    assert note in status["can_lose_note"] and bool(note) == bool(status["can_lose_note"])


@pytest.mark.parametrize("condition", ["slow", "stalled", "behind", "unreachable"])
def test_a_member_that_answers_but_does_not_work_counts_as_failed(condition: str) -> None:
    given = facts(f"ok ok {condition}")
    status = describe(given)
    assert (status["verdict"], status["reasons"]) == ("degraded", [f"member n-2 is {condition}: why"])
    assert status["can_lose"] == {"members": 0, "disks": 1}
    assert [zone["can_lose"] for zone in status["zones"]] == [False, False, True]
    assert [status["members"][2][key] for key in ("state", "health", "serves")] == ["alive", condition, False]
    assert (why_needed(given, "n-0"), why_needed(given, "n-2")) == ("the others would have no quorum", "")
    assert why_not(given, "n-0") == f"n-2 is {condition}"
    assert condition in why_not_fewer(Pods("n", 4), facts(f"ok ok {condition} ok"))


def test_guards_do_not_count_a_member_that_has_not_checked_its_content() -> None:
    given = facts("ok unchecked unchecked")
    assert "no copy" in why_needed(given, "n-0") and not why_needed(given, "n-1")
    assert [zone["can_lose"] for zone in describe(given)["zones"]] == [False, True, True]
    assert "checking" in why_not_fewer(Pods("n", 4), facts("ok ok unchecked ok"))
    assert "no copy" in why_needed(facts("leaving trailing ok", replicas=1), "n-0")


def test_the_member_that_connects_two_others_is_needed() -> None:
    assert why_needed(facts("ok cut cut"), "n-0") and not why_needed(facts("ok cut cut"), "n-1")


def test_lost_content_does_not_prevent_maintenance() -> None:
    assert not why_not(facts("lost lost lost"), "n-0")


def test_a_cluster_that_cannot_commit_has_no_quorum() -> None:
    status = describe(facts("ok ok ok", is_blocked=True))
    assert (status["verdict"], status["can_lose"]["members"]) == ("no-quorum", 0)


@pytest.mark.parametrize(
    ("able", "pending", "commits_per_sample", "times", "is_blocked"),
    [
        ("ab", 0, 0, range(9), False),
        ("a", 0, 0, range(9), True),
        ("abc", 1, 0, range(9), True),
        ("a", 1, 1, range(9), False),
        ("a", 1, 0, range(4), False),
        ("a", 1, 0, (0, 60), False),
    ],
    ids=["idle", "idle without a majority", "stuck entry", "progress", "election", "paused process"],
)
def test_commits_count_as_blocked_after_a_lasting_stall_or_loss_of_the_majority(
    able, pending, commits_per_sample, times, is_blocked
) -> None:
    watch = CommitWatch(lambda voter: voter in able)
    index = 7
    for now in times:
        index += commits_per_sample
        watch.observe(
            SimpleNamespace(
                configuration=SimpleNamespace(voters="abc"), commit_index=index, last_index=index + pending
            ),
            now,
        )
    assert watch.is_blocked(index) == is_blocked and not watch.is_blocked(index + 1)


@pytest.mark.parametrize("is_growing", [False, True])
def test_lagging_copies_are_reported_and_do_not_count(is_growing: bool) -> None:
    known = facts("ok ok ok ok ok")
    known.loads["n-4"].update(copy_lag=CopyLag(3 << 30, 1200, is_growing), missing_chunks=3072)
    status = describe(known)
    assert status["members"][4]["copy_lag"] == {"bytes": 3 << 30, "seconds": 1200, "is_growing": is_growing}
    assert "n-4 have lagged for 20 min because of its line, now by 3.0 GiB" in status["member_problems"][0]
    assert status["can_lose"] == {"members": 1, "disks": 1}
    assert [entry.name for entry in copy_lag_attention(known)] == ["n-4"] * is_growing


def test_a_member_that_is_cut_off_points_to_the_other_side_only_while_a_majority_is_alive():
    cut_off = facts("cut cut ok ok ok", has_quorum=False, leader=None)
    assert "the other side may be serving" in describe(cut_off)["reasons"][0]
    states = {**cut_off.states, "n-2": "dead", "n-3": "dead", "n-4": "dead"}
    assert describe(replace(cut_off, states=states))["reasons"][0] == "a majority of the members is unreachable"


def test_every_chunk_may_lack_its_copy_on_a_member_that_is_cut_off():
    broken_link = facts("cut cut witness")
    assert describe(broken_link)["under_replicated"] == 0
    status = describe(replace(broken_link, health={"n-1": MemberHealth(MemberCondition.BEHIND, "it is cut off")}))
    assert status["under_replicated"] == 50 and "no copy on n-1" in status["under_replicated_note"]
