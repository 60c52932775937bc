"""Reverted members, clones and forks, with real replicas in virtual time. RAFTMFT_HISTORY_SEEDS runs more seeds."""

from __future__ import annotations

import os
from collections.abc import Iterator

import pytest

from raftmft.raft import patches
from raftmft.raft.history import GreetingAction, HistoryRecord
from tests.sim.histories import CheckedCluster, Host
from tests.sim.seeds import small_bounds

pytestmark = pytest.mark.slow
HARMLESS = {GreetingAction.LINK, GreetingAction.RETRY}


@pytest.fixture(params=range(int(os.environ.get("RAFTMFT_HISTORY_SEEDS", "2"))))
def sim(request: pytest.FixtureRequest) -> Iterator[CheckedCluster]:
    """Three members for an even seed, and five for an odd one."""
    cluster = None
    with patches.use_clock(lambda: cluster.now if cluster else 1000.0), small_bounds():
        cluster = CheckedCluster(request.param, 3 + 2 * (request.param % 2))
        cluster.work(5)
        yield cluster


def split(sim: CheckedCluster) -> tuple[list[Host], list[Host]]:
    """Returns the largest minority, which has the leader, and the other members."""
    hosts = sorted(sim.running(), key=lambda host: host is not sim.leader())
    return hosts[: len(hosts) // 2], hosts[len(hosts) // 2 :]


def restart(hosts: list[Host]) -> None:
    for host in hosts:
        host.crash(power=True)
    for host in hosts:
        host.start()


def test_crashes_partitions_and_lost_records_cause_no_false_alarm(sim: CheckedCluster) -> None:
    for _ in range(150):
        host, fault = sim.rng.choice(list(sim.members.values())), sim.rng.random()
        if host.replica is None:
            if fault < 0.2:
                host.record = HistoryRecord()
            host.start()
        elif fault < 0.25:
            host.crash(power=fault < 0.15)
        elif fault < 0.4:
            sim.cut = {frozenset((host.name, name)) for name in sim.names}
            sim.unlink(host)
        elif fault < 0.8:
            sim.cut = set()
        for _ in range(5):
            sim.propose(sim.rng.choice(sim.names))
            sim.run(sim.rng.choice((0.001, 0.1)))
    sim.settle()
    assert all(host.actions <= HARMLESS for host in sim.members.values())


def test_entries_that_were_never_synced_may_be_lost(sim: CheckedCluster) -> None:
    host = split(sim)[1][0]
    host.stall_s = 60.0
    sim.work(20)
    assert host.replica.engine.commit_index() > host.replica.journal.durable_index
    restart([host])
    sim.settle()
    assert host.actions <= HARMLESS


def test_a_cluster_that_is_reverted_as_a_whole_continues(sim: CheckedCluster) -> None:
    images = {host: host.image() for host in sim.running()}
    restart(sim.running())
    sim.work(10)
    for host, image in images.items():
        host.revert(image)
    sim.expect_fork()
    sim.settle()
    assert all(host.actions <= HARMLESS for host in images)


@pytest.mark.parametrize("others_restart", [False, True])
@pytest.mark.parametrize("snapshot", ["stopped", "running", "memory"])
def test_a_reverted_minority_rejoins_and_nothing_is_lost(
    sim: CheckedCluster, snapshot: str, others_restart: bool
) -> None:
    reverted, others = split(sim)
    images = {host: host.image() for host in reverted}
    if snapshot == "stopped":
        restart(reverted)
    sim.work(10)
    for host, image in images.items():
        host.revert(image, with_memory=snapshot == "memory")
    if others_restart:
        restart(others)
    for host in reverted:
        host.start()
    assert sim.run(30, lambda: all(host.is_lost for host in reverted))
    sim.settle()
    assert not any(host.is_lost for host in others)


def test_the_original_does_not_vote_after_its_clone_has_connected(sim: CheckedCluster) -> None:
    host = split(sim)[1][0]
    original = host.image()
    restart([host])  # as the clone, which may vote without receiving an entry
    assert sim.run(5, lambda: any(host.name in pair for pair in sim.links))
    host.revert(original)
    host.start()
    assert sim.run(30, lambda: host.is_lost)


def test_a_reverted_majority_keeps_its_logs_and_elects_nobody(sim: CheckedCluster) -> None:
    intact, reverted = split(sim)
    images = {host: host.image() for host in reverted}
    sim.work(10)
    for host, image in images.items():
        host.revert(image)
    restart(reverted)
    sim.run(3)
    assert all(GreetingAction.ISOLATE in host.actions and not host.is_lost for host in reverted)
    for host in intact:
        host.stop()
    restart(reverted)
    assert not sim.run(5, lambda: sim.leader() is not None)


@pytest.mark.parametrize("elections", [(1, 1), (3, 1), (1, 3)], ids=["equal terms", "lower term", "higher term"])
@pytest.mark.parametrize("commands", [(5, 20), (20, 5), (5, 400), (400, 5)], ids=str)
def test_the_sides_of_a_fork_never_connect(
    sim: CheckedCluster, elections: tuple[int, int], commands: tuple[int, int]
) -> None:
    def continue_history(hosts: list[Host], side: int) -> None:
        for _ in range(elections[side]):
            restart(hosts)
            sim.work(1)
        sim.work(commands[side])

    intact, reverted = split(sim)
    images = {host: host.image() for host in reverted}
    continue_history(intact + reverted, 0)
    digests = [host.state.digest() for host in intact]
    for host in intact:
        host.stop()
    for host, image in images.items():
        host.revert(image)
    sim.expect_fork()
    continue_history(reverted, 1)
    sim.expect_fork()
    for host in intact:
        host.start()
    sim.run(1)
    journals = intact[0].replica.journal, reverted[0].replica.journal
    assert (max(one.base_index for one in journals) > min(one.last_index for one in journals)) == (400 in commands)
    assert all(host.actions - HARMLESS == {GreetingAction.REPORT_FORK} for host in intact + reverted)
    assert [host.state.digest() for host in intact] == digests
