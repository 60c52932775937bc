"""Slow and hung disks, overload, lossy links and joins in virtual time."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import pytest

from raftmft.raft.base import FOLLOWER
from tests.sim.unhealthy import HUNG, Host, JudgedCluster, judged_cluster

pytestmark = pytest.mark.slow


def followers(cluster: JudgedCluster) -> list[Host]:
    return [host for host in cluster.running() if host is not cluster.leader()]


def voters(host: Host) -> tuple[str, ...]:
    assert host.replica is not None
    return host.replica.engine.configuration.voters


def working_voters(observer: Host) -> set[str]:
    return {name for name, health in observer.assessment.members.items() if health.is_working} & {*voters(observer)}


@pytest.mark.parametrize("is_idle", [False, True])
@pytest.mark.parametrize("sync_s", [0.3, 1.0, 3.0, HUNG])
def test_a_slow_leader_hands_over_once_within_ten_seconds(sync_s: float, is_idle: bool) -> None:
    with judged_cluster(1, is_idle=is_idle) as cluster:
        others = followers(cluster)
        elections = len(cluster.leaders)
        cluster.leading_host().sync_s = sync_s
        cluster.run(9.0)
        assert all(cluster.commits(host, 0.1) for host in others)
    assert len(cluster.leaders) == elections + 1


def test_a_slow_member_gets_the_lead_neither_by_transfer_nor_by_election() -> None:
    with judged_cluster(2, 5, is_idle=True) as cluster:
        slow = cluster.hosts["n0"]  # the lowest id is otherwise preferred
        slow.sync_s = 0.12
        cluster.run(10.0)
        for _ in range(16):
            before = cluster.leading_host()
            assert before.replica is not None and before.replica.engine.hand_over()
            cluster.run(1.0)
            assert (leader := cluster.leading_host()) not in (slow, before)
            leader.crash(power=False)
            assert not cluster.run(3.0, lambda: slow.replica is not None and slow.replica.engine.state() != FOLLOWER)
            assert cluster.leading_host() is not slow
            leader.start()
            cluster.run(1.0)


def test_a_slow_member_leads_if_only_it_has_the_whole_log() -> None:
    with judged_cluster(3, is_idle=True) as cluster:
        leader = cluster.leading_host()
        slow, outdated = followers(cluster)
        slow.sync_s = 0.3
        cluster.run(10.0)
        outdated.crash(power=False)
        assert cluster.commits(leader)
        leader.crash(power=False)
        outdated.start()
        assert cluster.run(10.0, lambda: cluster.leader() is slow) and cluster.commits(outdated)


@pytest.mark.parametrize("sync_s", [0.3, 1.4])
def test_equally_slow_members_keep_their_leader_and_can_elect_another(sync_s: float) -> None:
    with judged_cluster(4, 5) as cluster:
        elections = len(cluster.leaders)
        for _ in range(20):
            for host in cluster.running():
                host.sync_s = sync_s * cluster.rng.uniform(0.7, 1.3)
            cluster.run(1.0)
        assert len(cluster.leaders) == elections and not cluster.ever_avoided
        for host in cluster.running():
            host.sync_s = sync_s
        cluster.leading_host().crash(power=True)
        assert cluster.commits(cluster.running()[0], 30.0)


def test_overload_changes_no_leader_and_does_not_delay_the_replacement_of_a_killed_one() -> None:
    with judged_cluster(5) as cluster:
        elections = len(cluster.leaders)
        for longest_s in [0.35] * 10 + [1.2] * 30:
            for host in cluster.running():
                host.paused_until = cluster.now + longest_s * cluster.rng.random()
            cluster.run(longest_s + 0.3)
        assert len(cluster.leaders) == elections and not cluster.ever_avoided
        cluster.leading_host().crash(power=False)
        assert cluster.run(1.5, lambda: cluster.leader() is not None)


@pytest.mark.parametrize("seed", [4, 5, 7])
def test_the_leader_changes_only_once_if_all_links_are_lossy(seed: int) -> None:
    with judged_cluster(seed, is_idle=True) as cluster:
        for host in cluster.running():  # so that the gaps themselves cause no elections
            assert host.replica is not None
            host.replica.engine.timing = replace(cluster.timing, election_min_s=0.8)
        elections = len(cluster.leaders)
        for _ in range(60):
            cluster.losses = dict.fromkeys(cluster.names, 1.0)
            cluster.run(0.4)
            cluster.losses.clear()
            cluster.run(0.7)
        assert len(cluster.leaders) == elections + 1


def test_a_slow_voter_is_replaced_by_a_member_that_joins() -> None:
    with judged_cluster(6) as cluster:
        slow = followers(cluster)[0]
        slow.sync_s = 0.3
        spare = cluster.join()
        cluster.run(12.0)
        assert {slow.name, spare.name} & {*voters(cluster.leading_host())} == {spare.name}


@pytest.mark.parametrize("seeds", [[*range(5), 79, 149], pytest.param(range(200), marks=pytest.mark.soak)])
def test_any_majority_that_was_judged_as_working_for_15_s_commits_without_the_others(seeds: Sequence[int]) -> None:
    for seed in seeds:
        with judged_cluster(seed, 5 if seed % 3 == 0 else 3, is_idle=seed % 2 == 0) as cluster:
            rng, majority = cluster.rng, len(cluster.founders) // 2 + 1
            observer, *faulty = rng.sample(cluster.running(), majority)
            for number, host in enumerate(faulty):
                host.sync_s, cluster.losses[host.name] = (
                    (HUNG, 0.0),
                    (3.0, 0.0),
                    (0.0, 1.0),
                    (0.3, 0.1),
                    (0.0, rng.uniform(0.05, 0.9)),
                )[(seed + number) % 5]
            if rng.random() < 0.3:
                cluster.join()
            working = set(cluster.names)
            for _ in range(60):
                cluster.run(0.25)
                working &= {name for name, health in observer.assessment.members.items() if health.is_working}
                working |= {cluster.names[-1]}  # the spare has no fault
            working &= working_voters(observer)
            assert len(working) >= majority, f"seed {seed}: a healthy member was not judged as working"
            survivors = sorted(working, key=lambda name: (cluster.hosts[name] not in faulty, name))[:majority]
            for host in cluster.running():
                if host.name not in survivors:
                    host.crash(power=True)
            survivor = cluster.hosts[survivors[-1]]
            assert any(cluster.commits(survivor) for _ in range(4)), f"seed {seed}: {survivors}, {cluster.losses}"


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("distant_count", [1, 2])
def test_an_election_prefers_a_near_member_but_does_not_need_one(seed: int, distant_count: int) -> None:
    with judged_cluster(seed, is_idle=True) as cluster:
        leader = cluster.leading_host()
        others = [host for host in cluster.running() if host is not leader]
        for host in others:
            host.replica.engine.distant = frozenset(one.name for one in others[:distant_count])
        cluster.losses[leader.name] = 1.0
        assert cluster.run(2.0, lambda: cluster.leader() in others)
        assert distant_count == 2 or cluster.leader() is others[1]
