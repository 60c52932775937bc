"""New sessions go to the least-loaded active member, and come out even."""

from __future__ import annotations

import random
from collections import Counter
from dataclasses import dataclass, replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftmft.coordination.routing import LOW_DISK_BYTES, RANKS, SETTLE_S, Routed, Router, choose, standing
from raftmft.coordination.scores import scores
from raftmft.coordination.swim import ActivityReport, DiskStatus, LoadReport

pytestmark = [pytest.mark.slow, pytest.mark.contract(8)]


@dataclass
class Member:
    id: str
    mode: str = "active"
    weight: int = 100


IDLE = LoadReport(disk_free=1 << 40, has_quorum=True)
THREE = [Member("a"), Member("b"), Member("c")]


def all_idle(members=THREE):
    return {m.id: replace(IDLE, mode=m.mode) for m in members}


@pytest.mark.parametrize("door", ["a", "b", "c"])
def test_thirty_connections_at_one_listener_spread_evenly_before_any_report(door):
    routed = Counter()
    for _ in range(30):
        routed[choose(THREE, all_idle(), routed, door)] += 1
    assert sorted(routed.values()) == [10, 10, 10]


@pytest.mark.parametrize("seed", range(8))
@pytest.mark.parametrize("gap_s", [0.003, 0.02, 0.1, 0.4])
def test_thirty_connections_spread_evenly_while_reports_come_in_late(seed, gap_s):
    """Each member reports what reached it at moments of its own, and the door learns of that up to 0.3 s later."""
    chance = random.Random(seed)
    routed = Routed()
    now = 0.0
    arrivals: list[tuple[float, str]] = []
    seen = {m.id: [(0.0, 0)] for m in THREE}
    report_at = {m.id: chance.uniform(0, 0.5) for m in THREE}
    for _ in range(30):
        now += gap_s * chance.uniform(0.5, 1.5)
        for member in report_at:
            while (made_at := report_at[member]) <= now:
                count = sum(at <= made_at and where == member for at, where in arrivals)
                seen[member].append((made_at + chance.uniform(0, 0.3), count))
                report_at[member] += 0.5
        loads = {
            member: replace(IDLE, sessions=max(count for at, count in reports if at <= now))
            for member, reports in seen.items()
        }
        chosen = choose(THREE, loads, routed.counts(loads, now), "a")
        routed.note(chosen, loads[chosen].sessions, now)
        arrivals.append((now + 0.03, chosen))
    assert sorted(Counter(member for _, member in arrivals).values()) in ([10, 10, 10], [9, 10, 11])


def test_listeners_with_the_same_load_reports_do_not_all_pick_one_member():
    members = [Member(name) for name in "abcdef"]
    loads = {**all_idle(members), **{m: replace(IDLE, sessions=5) for m in "abc"}}
    picked = Counter(choose(members, loads, {}, door) for door in "abcdef")
    assert picked == Counter({"d": 4, "e": 1, "f": 1}) or max(picked.values()) < 6
    assert set(picked) <= set("def")


@pytest.mark.parametrize("members, picks", [("abc", 3), ("abcde", 5)])
def test_each_listener_prefers_its_own_member_among_equals(members, picks):
    listed = [Member(name) for name in members]
    assert len({choose(listed, all_idle(listed), {}, door) for door in members}) == picks


def test_the_local_member_is_preferred_unless_another_is_clearly_less_loaded():
    loads = all_idle()
    assert choose(THREE, loads, {}, "b") == "b"
    loads["b"] = replace(IDLE, cpu=0.55)
    assert choose(THREE, loads, {}, "b") == "b"
    loads["b"] = replace(IDLE, sessions=1)
    assert choose(THREE, loads, {}, "b") == "c"


def test_high_cpu_use_outweighs_a_lower_session_count():
    loads = {"a": measured(4, node_percent=100), "b": replace(IDLE, sessions=5), "c": replace(IDLE, sessions=9)}
    assert choose(THREE, loads, {}, "c") == "b"
    loads["b"] = measured(5, node_percent=100)
    assert choose(THREE, loads, {}, "c") == "c"


def test_idle_noise_of_the_cpu_does_not_count():
    loads = {"a": replace(IDLE, sessions=1, cpu=0.0), "b": replace(IDLE, cpu=0.45), "c": replace(IDLE, sessions=1)}
    assert choose(THREE, loads, {}, "a") == "b"


def test_sessions_follow_the_weights():
    members = [Member("a"), Member("b", weight=300)]
    routed = Counter()
    for _ in range(40):
        routed[choose(members, all_idle(members), routed, "a")] += 1
    assert abs(routed["b"] - 30) <= 1


def test_a_standby_is_chosen_only_if_no_active_member_can_serve():
    members = [Member("a"), Member("b", "standby"), Member("c", "standby")]
    loads = all_idle(members)
    loads["a"] = replace(IDLE, sessions=1000)
    assert choose(members, loads, {}, "b") == "a"
    assert choose(members, {m: loads[m] for m in "bc"}, {}, "b") == "b"
    loads["a"] = replace(IDLE, has_quorum=False)
    assert choose(members, loads, {}, "c") == "c"
    loads["a"] = replace(IDLE, disk=DiskStatus.STALLED)
    assert choose(members, loads, {}, "c") == "c"
    loads["a"] = replace(IDLE, mode="draining")
    assert choose(members, loads, {}, "c") == "c"


@pytest.mark.parametrize("mode", ["witness", "draining", "learner", ""])
def test_a_member_that_may_not_serve_is_never_chosen(mode):
    members = [Member("a", mode), Member("b")]
    assert choose(members, {"a": IDLE, "b": replace(IDLE, sessions=99)}, {}, "a") == "b"
    assert choose(members, {"a": IDLE}, {}, "a") is None
    assert choose([Member("a")], {"a": replace(IDLE, mode=mode)}, {}, "a") is None


def test_no_member_is_chosen_if_none_is_alive_with_a_quorum():
    assert choose(THREE, {}, {}, "a") is None
    assert choose(THREE, {m.id: replace(IDLE, has_quorum=False) for m in THREE}, {}, "a") is None
    assert choose([], all_idle(), {}, "a") is None


def test_a_member_with_a_full_disk_ranks_below_healthy_ones_but_above_stalled_ones():
    full = replace(IDLE, disk_free=LOW_DISK_BYTES - 1)
    assert choose(THREE, {"a": full, "b": replace(IDLE, sessions=50)}, {}, "a") == "b"
    assert choose(THREE, {"a": full, "b": full}, {}, "a") == "a"
    told = replace(IDLE, disk=DiskStatus.FULL)
    stalled = replace(IDLE, disk=DiskStatus.STALLED)
    assert choose(THREE, {"a": told, "b": replace(IDLE, sessions=50, disk=DiskStatus.FILLING)}, {}, "a") == "b"
    assert choose(THREE, {"a": stalled, "b": told}, {}, "a") == "b", "others can keep what it is given"


loads_of = st.builds(
    LoadReport,
    sessions=st.integers(0, 99),
    bytes_per_s=st.integers(0, 1 << 40),
    cpu=st.floats(-1, 9),
    disk_free=st.integers(0, 1 << 40),
    mode=st.sampled_from(["active", "standby", "draining"]),
    has_quorum=st.booleans(),
)


@given(
    st.lists(
        st.tuples(st.sampled_from(["active", "standby", "witness", "draining"]), st.integers(-1, 300)), max_size=6
    ),
    st.data(),
)
def test_a_member_that_can_serve_is_chosen_whenever_one_exists(kinds, data):
    members = [Member(f"m{n}", mode, weight) for n, (mode, weight) in enumerate(kinds)]
    loads = {m.id: data.draw(loads_of) for m in members if data.draw(st.booleans())}
    able = {
        m.id
        for m in members
        if m.id in loads and loads[m.id].has_quorum and {m.mode, loads[m.id].mode} <= {"active", "standby"}
    }
    chosen = choose(members, loads, {}, "m0")
    assert (chosen in able) if able else chosen is None


def test_routed_sessions_count_only_until_load_reports_include_them():
    routed = Routed()
    none = {"b": replace(IDLE, sessions=4), "c": IDLE}
    routed.note("b", 4, 10.0)
    routed.note("b", 4, 10.5)
    assert routed.counts(none, 10.5) == {"b": 2}
    assert routed.counts({"b": replace(IDLE, sessions=5)}, 10.6) == {"b": 1}
    assert routed.counts({"b": replace(IDLE, sessions=6)}, 10.6) == {"b": 0}
    assert routed.counts({"b": replace(IDLE, sessions=60)}, 10.6) == {"b": 0}
    assert routed.counts({}, 10.6) == {}


def test_a_report_is_trusted_again_when_routing_has_settled():
    routed = Routed()
    for n in range(100):  # short sessions: the reports never show more than one
        routed.note("b", 1, n * 0.1)
    load = {"b": replace(IDLE, sessions=1)}
    assert routed.counts(load, 9.9)["b"] <= SETTLE_S / 0.1 + 2
    assert routed.counts(load, 9.9 + SETTLE_S - 0.01)["b"] == 1
    assert routed.counts(load, 9.9 + SETTLE_S + 0.01) == {}


def test_sessions_from_other_listeners_raise_the_estimated_session_count():
    routed = Routed()
    routed.note("b", 0, 1.0)
    routed.note("b", 10, 1.1)
    assert routed.counts({"b": replace(IDLE, sessions=8)}, 1.2) == {"b": 3}


def measured(sessions=0, **figures):
    return replace(IDLE, sessions=sessions, activity=ActivityReport(**figures))


def burst(loads, entries, leader=None):
    """Routes a session from each of `entries` within one moment, in which only announcements reach the others."""
    members = [Member(name) for name in loads]
    served = []
    reported = dict(loads)

    def current(name):
        load = loads[name]
        arrivals, recent = routers[name].arrivals(0)
        return replace(
            load,
            sessions=load.sessions + served.count(name),
            activity=load.activity._replace(
                arrivals=load.activity.arrivals + arrivals, burst=load.activity.burst + recent
            ),
        )

    routers = {name: Router(name, lambda name=name: reported.update({name: current(name)})) for name in loads}
    for entry in entries:
        served.append(routers[entry].route(members, {**reported, entry: current(entry)}, leader, 0))
    return "".join(served)


@pytest.mark.parametrize("percent", [0, 70, 100])
def test_a_burst_that_arrives_evenly_is_not_relayed(percent):
    assert burst(dict.fromkeys("abc", measured(workers_percent=percent)), "abc" * 20, "a") == "abc" * 20


@pytest.mark.parametrize(
    ("load", "most"), [(measured(), 10), (measured(workers_percent=100), 15), (measured(10, arrivals=20, burst=3), 18)]
)
def test_a_burst_through_one_address_is_spread(load, most):
    assert max(Counter(burst(dict.fromkeys("abcdefghi", load), "a" * 90)).values()) <= most


@pytest.mark.parametrize("entries", ["aaa", "bbb", "abc"])
@pytest.mark.parametrize(
    ("figure", "cause"),
    [
        ({"workers_percent": 95}, "workers"),
        ({"node_percent": 95}, "node"),
        ({"lag_ms": 300}, "lag"),
        ({"host_percent": 95, "host_id": 1}, "host"),
        ({"quota_percent": 95, "quota_id": 1}, "quota"),
    ],
)
def test_a_saturated_member_is_avoided_although_it_has_no_sessions(figure, cause, entries):
    loads = dict.fromkeys("ac", measured(40, host_percent=70)) | {"b": measured(**figure)}
    assert "b" not in burst(loads, entries * 30)
    assert scores(dict.fromkeys(loads, 100), loads, {})["b"].cause == cause


def test_the_only_member_with_spare_cpu_does_not_get_a_whole_burst():
    loads = dict.fromkeys("abcd", measured(5, workers_percent=100)) | {"e": measured()}
    assert 120 < burst(loads, "a" * 500).count("e") < 300


def test_idle_sessions_count_for_little():
    assert burst({"a": measured(3), "b": measured(10, idle_sessions=10)}, "aa") == "bb"


@pytest.mark.parametrize("figure", [{"workers_percent": 100}, {"quota_percent": 100, "quota_id": 1}])
def test_a_busy_host_that_all_members_share_does_not_hide_a_busy_member(figure):
    loads = dict.fromkeys("ac", measured(host_percent=100)) | {"b": measured(host_percent=100, **figure)}
    assert burst(loads, "a" * 6) == "acacac"


def test_the_leader_of_a_large_cluster_is_spared_only_under_load():
    names = "abcdefghi"
    assert burst(dict.fromkeys(names, measured()), names * 3, "a") == names * 3
    assert "a" not in burst(dict.fromkeys(names, measured(2, workers_percent=95)), names * 3, "a")


def test_sequential_sessions_are_not_relayed():
    router = Router("a", lambda: None)
    loads = dict.fromkeys("abc", measured())
    assert {router.route(THREE, loads, None, tenth / 10) for tenth in range(9)} == {"a"}


def test_a_member_tells_gateways_its_rank_its_score_and_the_cost_of_a_session():
    members = [Member("a", weight=200), Member("full"), Member("spare", "standby"), Member("drained", "draining")]
    loads = all_idle(members) | {"a": replace(IDLE, sessions=6), "full": replace(IDLE, disk=DiskStatus.FULL)}
    active, full, spare, drained = (standing(members, loads, member.id) for member in members)
    assert active == (0, 3.0, 0.5) and 0 < full.rank < spare.rank < RANKS and drained is None
