"""Round trips, which members are distant, and what follows for sessions and the leader."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from random import Random
from types import SimpleNamespace

import pytest

from raftmft.coordination.distance import Distances, assess, locate
from raftmft.coordination.leader_placement import PATIENCE_S, LeaderPlacement
from raftmft.coordination.relay_lines import RelayLines
from raftmft.coordination.round_trips import RoundTrips
from raftmft.coordination.routing import choose, standing
from raftmft.coordination.swim import ActivityReport, DistanceReport, LoadReport, Membership

IDLE = LoadReport(disk_free=1 << 40, has_quorum=True, activity=ActivityReport(), position=DistanceReport())
MEMBERS = [SimpleNamespace(id=name, mode="active", weight=100) for name in "abc"]


class Prober:
    """Probes `size` members in turn, at gossip's rate."""

    def __init__(self, size):
        self.names = [f"m{n:02}" for n in range(size)]
        self.trips = RoundTrips()
        self.ticks = 0
        self.trips.set_members(self.names)

    def run(self, seconds, round_trip_s):
        """Returns the number of extra pings."""
        extra = 0
        for _ in range(10 * seconds):
            self.ticks += 1
            now_s = self.ticks / 10
            due = self.trips.due(now_s, bool)
            extra += len(due)
            for name in due + [self.names[self.ticks // 3 % len(self.names)]] * (self.ticks % 3 == 0):
                self.trips.sent(name, self.ticks, now_s)
                self.trips.answered(name, self.ticks, now_s + round_trip_s)
        return extra


@pytest.mark.parametrize(("size", "within_s"), [(2, 5), (8, 8), (63, 20)])
def test_a_change_is_measured_soon_and_a_stable_network_needs_no_extra_pings(size, within_s):
    prober = Prober(size)
    for round_trip_s in (0.001, 0.4, 0.001):
        prober.run(within_s, round_trip_s)
        assert list(prober.trips.known_s.values()) == pytest.approx([round_trip_s] * size)
        prober.run(3, round_trip_s)
        assert prober.run(30, round_trip_s) == 0


def test_a_brief_latency_spike_does_not_change_the_measured_round_trip():
    prober = Prober(2)
    prober.run(2, 0.1)
    assert not prober.trips.known_s
    prober.run(1, 0.001)
    prober.run(2, 0.1)
    assert max(prober.trips.known_s.values()) < 0.002


@pytest.mark.parametrize(("known_s", "is_suspected"), [(0.0, True), (0.6, False)])
def test_a_probe_allows_for_the_round_trip(known_s, is_suspected):
    members = {name: Membership(name, incarnation=1, chance=Random(1), round_trip_s=lambda _: known_s) for name in "ab"}
    arriving = {}
    for tick in range(100):
        for name, other in ("ab", "ba"):
            members[name].set_members("ab")
            replies = [
                reply
                for _, message in arriving.pop((tick, name), [])
                for reply in members[name].receive(other, message, tick / 10)
            ]
            arriving[tick + 3, other] = replies + members[name].tick(tick / 10)
    assert any(event.what == "suspect" for event in members["a"].take_events()) == is_suspected


def seen_by(me, sites, apart_s=0.1, *, slow=None, old="", voters="", before=None):
    """Members a, b, c... have one letter of `sites` each. `slow` has the slow lines that each has measured."""
    site = dict(zip("abcdefg", sites, strict=False))
    trips = {one: {other: apart_s * (site[one] != site[other]) for other in site} for one in site}
    return assess(
        before or Distances(me),
        trips[me],
        {
            one: None if one in old else locate(trips[one], site, voters or site, (slow or {}).get(one, ""))
            for one in site
        },
    )


@pytest.mark.parametrize(
    ("sites", "slow", "distant"),
    [
        ("xxy", {}, "c"),
        ("xyz", {}, ""),
        ("xy", {}, ""),
        ("x", {}, ""),
        ("xxxyy", {}, "de"),
        ("xxyyz", {}, ""),
        ("xxx", {"a": "c"}, "c"),
        ("xxx", {"a": "c", "c": "ab"}, "c"),
        ("xxx", {"a": "c", "c": "a"}, ""),
    ],
)
def test_all_members_agree_on_the_distant_ones(sites, slow, distant):
    assert {seen_by(me, sites, slow=slow).distant for me in "abcde"[: len(sites)]} == {frozenset(distant)}


def test_a_member_without_a_position_is_judged_by_its_round_trip():
    assert seen_by("a", "xxy", old="bc").distant == {"c"}
    assert not seen_by("c", "xxy", old="ab").distant


def test_a_round_trip_near_the_limit_changes_nothing():
    assert not seen_by("a", "xxy", 0.004).distant
    assert seen_by("a", "xxy", 0.004, before=seen_by("a", "xxy")).distant
    assert not seen_by("a", "xxy", 0.002, before=seen_by("a", "xxy")).distant


def test_outlying_members_do_not_depend_on_the_voters():
    assert seen_by("a", "xxxyy", voters="ade").outlying == set("de")


def routed(distances, leader, near=IDLE):
    """Returns the members that get some of nine sessions. `near` is the load of a and b."""
    counts = Counter()
    loads = {"a": near, "b": near, "c": IDLE}
    for _ in range(9):
        counts[choose(MEMBERS, loads, counts, distances.me, leader, 0, distances.relay_delays_s(loads, leader))] += 1
    return "".join(sorted(counts))


@pytest.mark.parametrize("leader", "abc")
def test_sessions_are_not_relayed_over_a_distant_or_slow_link_for_balancing(leader):
    assert routed(seen_by("a", "xxy"), leader) == routed(seen_by("a", "xxx", slow={"b": "c"}), leader) == "ab"
    assert routed(seen_by("c", "xxy"), leader) == "c"
    assert routed(seen_by("a", "xyz"), leader) == "abc"


@pytest.mark.parametrize(
    ("near", "is_used"),
    [
        ({"sessions": 500, "activity": ActivityReport(workers_percent=70)}, False),
        ({"sessions": 10, "activity": ActivityReport(workers_percent=100)}, False),
        ({"sessions": 100, "activity": ActivityReport(workers_percent=100)}, True),
        ({"mode": "draining"}, True),
        ({"has_quorum": False}, True),
    ],
)
def test_a_distant_member_serves_only_if_the_near_ones_cannot(near, is_used):
    load = replace(IDLE, **near)
    assert ("c" in routed(seen_by("a", "xxy"), "a", load)) == is_used
    loads = {"a": load, "b": load, "c": IDLE}
    offers = {me: standing(MEMBERS, loads, me, "a", seen_by(me, "xxy").gateway_delays_s(loads, "a")) for me in loads}
    assert (min(filter(offers.get, offers), key=offers.get) == "c") == is_used


def test_a_link_is_measured_at_its_first_relay_and_again_only_with_traffic():
    lines = RelayLines()
    loads = {"a": IDLE, "b": replace(IDLE, bytes_per_s=1 << 20), "c": IDLE}
    measured = {}
    for now_s in range(30):
        lines.used.update("ab")
        if member := lines.take_due(measured.values(), loads, now_s):
            measured[now_s] = member
    assert measured == {0: "a", 3: "b", 13: "b", 23: "b"}


def attempts(placement, seconds=60, term=1, sites="xxy", working="abc", **near):
    """Returns the times at which the leader c tries to hand over."""
    distances = seen_by("c", sites)
    loads = {"a": replace(IDLE, **near), "b": replace(IDLE, **near), "c": IDLE}
    return [now_s for now_s in range(seconds) if placement.successor(term, distances, loads, working, now_s)]


def test_a_distant_leader_hands_over_with_growing_pauses():
    assert attempts(LeaderPlacement(), 100) == [PATIENCE_S + after_s for after_s in (0, 10, 30, 70)]


@pytest.mark.parametrize(
    "obstacle",
    [
        {"sites": "xyz"},
        {"working": "c"},
        {"mode": "draining"},
        {"version": "0.6.0"},
        {"has_broken_link": True},
        {"position": None},
        {"shortage": 1},
    ],
)
def test_a_leader_stays_without_a_better_successor(obstacle):
    assert not attempts(LeaderPlacement(), **obstacle)


def test_an_administrators_choice_of_a_distant_leader_lasts_for_its_term():
    placement = LeaderPlacement()
    chosen_while_near = LeaderPlacement()
    placement.keep(1, seen_by("c", "xxy"))
    assert not attempts(placement) and attempts(placement, term=2)
    chosen_while_near.keep(1, seen_by("c", "xxx"))
    assert attempts(chosen_while_near)


@pytest.mark.parametrize(
    ("other", "is_chosen", "successor"), [("active", False, "a"), ("witness", False, None), ("active", True, None)]
)
def test_a_witness_hands_over_to_a_storing_member_unless_it_was_chosen(other, is_chosen, successor):
    placement = LeaderPlacement()
    distances = seen_by("c", "xxx")
    loads = {"a": replace(IDLE, mode=other), "c": replace(IDLE, mode="witness")}
    if is_chosen:
        placement.keep(1, distances, is_witness=True)
    assert [placement.successor(1, distances, loads, "ac", now_s) for now_s in (0, PATIENCE_S)] == [None, successor]
