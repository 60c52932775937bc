"""Which members vote: the policy's steps, applied to a configuration in virtual time."""

from __future__ import annotations

from collections import Counter

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftmft.raft.configuration import Configuration, next_step
from raftmft.raft.replica import RaftStatus
from raftmft.raft.voters import PROBATION_S, REPLACE_AFTER_S, VoterCandidate, VoterPolicy

pytestmark = pytest.mark.contract(6)


class Group:
    """Members a, b, c... with one letter of `zones` each ("." for none).

    Member a leads, and commits 4,000 entries a second.
    """

    def __init__(self, zones: str, voters: str = "abcde", limit: int = 5) -> None:
        self.members = {
            name: VoterCandidate(name, zone.strip(".")) for name, zone in zip("abcdefghi", zones, strict=False)
        }
        self.configuration = Configuration(tuple(voters), tuple(sorted(set(self.members) - set(voters))))
        self.policy = VoterPolicy()
        self.limit = limit
        self.now_s = 0.0
        self.index = 10_000
        self.dead = self.lagging = ""

    def run(self, seconds: float = 8.0) -> str:
        """Returns the steps that were taken, such as "+f -b"."""
        steps = []
        for _ in range(int(seconds * 4)):
            self.now_s += 0.25
            self.index += 1000
            others = self.members.keys() - {"a"}
            status = RaftStatus(
                "a",
                "leader",
                "a",
                1,
                self.index,
                self.index,
                self.index,
                True,
                contacts={name: 5.0 if name in self.dead else 0.1 for name in others},
                matched={name: self.index - (9000 if name in self.lagging else 1000) for name in others},
                configuration=self.configuration,
                is_settled=True,
            )
            plan = self.plan = self.policy.plan(status, list(self.members.values()), self.limit, self.now_s)
            if step := next_step(self.configuration, "a", self.members, plan.promote, plan.demote):
                steps += [
                    f"{'+' if name in step.voters else '-'}{name}"
                    for name in set(step.voters) ^ set(self.configuration.voters)
                ]
                self.configuration = step
        return " ".join(steps)


def test_members_beyond_the_limit_join_without_a_vote_once_they_have_caught_up() -> None:
    group = Group(".......", "a", 3)
    group.lagging = "b"
    group.dead = "c"
    assert group.run() == "+d +e" and group.plan.in_place == set("adefg")
    group.limit = 0
    assert group.run() == "+f +g"


def test_a_failed_voter_is_demoted_first_and_does_not_take_its_vote_back() -> None:
    group = Group(".......")
    group.dead = "b"
    group.lagging = "f"
    assert group.run(REPLACE_AFTER_S - 1) == ""
    assert group.run() == "-b +g"
    group.dead = group.lagging = ""
    assert group.run(2 * PROBATION_S) == ""


def test_a_failed_voter_keeps_its_vote_without_a_successor() -> None:
    group = Group("......")
    group.dead = "bf"
    assert group.run(3 * REPLACE_AFTER_S) == ""


@pytest.mark.parametrize(("zones", "steps"), [("....", "+d -c"), ("xyzz", "+d -c"), ("xyzx", "")])
def test_an_outlying_voter_is_replaced_if_the_zones_allow_it(zones: str, steps: str) -> None:
    group = Group(zones, "abc", 3)
    group.members["c"] = group.members["c"]._replace(is_outlying=True)
    assert group.run() == steps


def test_a_removed_voter_is_replaced_from_its_zone() -> None:
    group = Group("xxyyzxyz")
    del group.members["e"]
    assert group.run(1) == "-e +h"


def test_a_lower_limit_takes_the_votes_of_silent_members_first() -> None:
    group = Group(".......", "abcdefg", 3)
    group.dead = "bc"
    assert group.run() == "-c -b -g -f"


@pytest.mark.parametrize(
    ("zones", "dead", "steps"),
    [("......", "", "+f -e"), ("xxyyzz", "", "+f -e"), ("xxyyzx", "", ""), ("......", "bc", "")],
)
def test_a_drained_voter_is_replaced_unless_that_risks_the_quorum(zones: str, dead: str, steps: str) -> None:
    group = Group(zones)
    group.members["e"] = group.members["e"]._replace(is_retiring=True)
    group.dead = dead
    assert group.run() == steps


def test_a_witness_and_the_larger_of_two_zones_are_preferred() -> None:
    group = Group("......")
    group.members["f"] = VoterCandidate("f", is_witness=True)
    assert group.run() == "+f -e"
    assert Group("xxxyyyy").run() == "+f -c"


def test_a_flapping_member_gets_its_vote_back_only_after_a_probation() -> None:
    group = Group("xxyyzx")
    for steps in ("-e +f", "", ""):
        group.dead = "e"
        assert group.run(REPLACE_AFTER_S + 2) == steps
        group.dead = ""
        assert group.run(PROBATION_S - 1) == ""
    assert group.run() == "+e -f"


def test_the_intended_leader_gets_a_vote_even_in_a_full_zone() -> None:
    group = Group("xxyyzx")
    group.policy.nominate("f", group.now_s)
    assert group.run() == "+f -b"


@settings(max_examples=40)
@given(st.text("xyz", min_size=6, max_size=9), st.sampled_from(["a", "abcde", "abcdef"]))
def test_the_voters_converge_to_an_even_spread_over_the_zones(zones: str, voters: str) -> None:
    group = Group(zones, voters)
    group.run()
    assert group.run(4) == "" and len(group.configuration.voters) == 5
    votes = Counter(group.members[name].zone for name in group.configuration.voters)
    assert all(votes[group.members[name].zone] >= max(votes.values()) - 1 for name in group.configuration.learners)
