"""Read leases on a calm network in virtual time: who holds one, what it costs, and how long it can delay a write.

Their safety under faults is the subject of tests/sim.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pytest

from raftmft.core.outcome import Outcome
from raftmft.raft import patches
from raftmft.raft.lease_grants import CLOCK_MARGIN, ROUNDS_PER_LEASE, SUSPENSION_LEASES
from raftmft.raft.messages import LeaseMessage, decode
from raftmft.raft.timing import RaftTiming
from tests.sim.cluster import Cluster
from tests.sim.machine import MODE
from tests.sim.member import Member

pytestmark = pytest.mark.slow

LEASE_S = RaftTiming().lease_s
SLACK_S = 0.15
"""A tick, and the slowest syncs of the simulation on the leader and a follower."""
OFF = 1
ON = 2
Start = Callable[..., Cluster]


@pytest.fixture
def start() -> Iterator[Start]:
    """Starts a cluster, and waits until all members hold a lease."""
    with ExitStack() as stack:

        def start(size: int = 3, seed: int = 1) -> Cluster:
            cluster = Cluster(seed, size, loss=0.0, repeat=0.0, is_leased=True)
            cluster.late = 0.0
            stack.enter_context(patches.use_clock(lambda: cluster.now))
            for member in cluster.members.values():
                member.start()
            assert cluster.run(5.0, lambda: holders(cluster) == cluster.names)
            return cluster

        yield start


def holders(cluster: Cluster) -> list[str]:
    return [name for name, member in cluster.members.items() if member.replica and member.replica.status().has_lease]


def roles(cluster: Cluster) -> list[Member]:
    """The leader, and then the followers."""
    return sorted(cluster.members.values(), key=lambda member: member is not cluster.leader())


def write_s(member: Member, key: int = 0, value: int = 1) -> float:
    """Writes a register, and returns how long that took."""
    cluster = member.cluster
    results = list[object]()
    began = cluster.now
    assert member.frontend is not None
    member.frontend.execute(cluster.make_state.write(key, value), lambda result, _: results.append(result))
    assert cluster.run(5.0, lambda: bool(results)) and isinstance(results[0], Outcome)
    return cluster.now - began


@pytest.mark.parametrize("size", [1, 3, 5])
def test_leases_are_renewed_without_a_gap(start: Start, size: int) -> None:
    cluster = start(size)
    write_s(roles(cluster)[-1])
    assert not cluster.run(5 * LEASE_S, lambda: holders(cluster) != cluster.names)


def test_a_stopped_follower_delays_one_write_until_its_lease_has_expired(start: Start) -> None:
    cluster = start()
    leader, stopped, _ = roles(cluster)
    stopped.paused_until = cluster.now + 60
    assert write_s(leader) < LEASE_S * CLOCK_MARGIN + SLACK_S
    assert not stopped.board.may_read(0)
    assert write_s(leader) < SLACK_S


def test_a_follower_that_cannot_sync_loses_its_lease_for_a_while(start: Start) -> None:
    cluster = start()
    leader, slow, _ = roles(cluster)
    slow.stall_s = 1.5
    assert write_s(leader) < LEASE_S * (CLOCK_MARGIN + 2 / ROUNDS_PER_LEASE) + SLACK_S
    assert not cluster.run((SUSPENSION_LEASES - 1) * LEASE_S, lambda: slow.name in holders(cluster))
    assert cluster.run(2 * LEASE_S, lambda: slow.name in holders(cluster))


def test_a_distant_follower_gets_no_lease(start: Start) -> None:
    cluster = start()
    leader, distant, near = roles(cluster)
    leader.replica.engine.distant = frozenset({distant.name})
    cluster.run(2 * LEASE_S)
    assert set(holders(cluster)) == {leader.name, near.name}


def test_a_leader_without_a_majority_renews_no_lease(start: Start) -> None:
    cluster = start(5)
    minority = [member.name for member in roles(cluster)[:2]]
    cluster.cut = {frozenset((one, other)) for one in minority for other in cluster.names if other not in minority}
    cluster.run(LEASE_S + 0.01)
    assert not set(holders(cluster)) & set(minority)


@pytest.mark.parametrize("seed", range(5))
def test_writes_continue_within_three_seconds_after_the_leader_fails(start: Start, seed: int) -> None:
    leader, follower, _ = roles(start(seed=seed))
    leader.crash(power=True)
    assert write_s(follower) < 3.0


def test_a_transfer_does_not_wait_for_leases_if_all_members_answer(start: Start) -> None:
    cluster = start()
    leader, successor, _ = roles(cluster)
    assert leader.replica is not None and leader.replica.engine.hand_over(successor.name)
    assert cluster.run(1.0, lambda: cluster.leader() is successor)
    assert write_s(successor) < SLACK_S


def test_repeated_transfers_do_not_keep_a_cluster_waiting_for_leases(start: Start) -> None:
    cluster = start()
    _, follower, stopped = roles(cluster)
    stopped.crash(power=False)
    cluster.on_tick = lambda member: member.replica and member.replica.engine.hand_over()
    assert cluster.run(1.0, lambda: cluster.leader() is follower)
    term = follower.replica.engine.term()
    assert cluster.run(3.0, lambda: follower.replica.journal.term_at(follower.replica.engine.commit_index()) >= term)


def test_a_new_leader_waits_for_leases_that_an_unapplied_entry_has_turned_on(start: Start) -> None:
    cluster = start()
    leader, successor, holder = roles(cluster)
    write_s(leader, MODE, OFF)
    assert cluster.run(1.0, lambda: not successor.board.is_enabled())
    assert leader.replica is not None and successor.replica is not None
    successor.replica.apply = lambda: False
    write_s(leader, MODE, ON)
    assert cluster.run(1.0, lambda: holder.name in holders(cluster))
    cluster.cut = {frozenset((holder.name, other)) for other in cluster.names}
    assert leader.replica.engine.hand_over(successor.name)
    assert cluster.run(1.0, lambda: cluster.leader() is successor) and not successor.board.is_enabled()
    del successor.replica.apply
    write_s(successor)
    assert not holder.board.may_read(0)


def test_with_the_option_off_nothing_is_sent_or_delayed(start: Start) -> None:
    cluster = start()
    leader, successor, stopped = roles(cluster)
    write_s(leader, MODE, OFF)
    cluster.run(2 * LEASE_S)
    assert not holders(cluster)
    sent = []
    for member in cluster.members.values():
        member.on_leave = lambda out: sent.append(decode(out.body))
    stopped.paused_until = cluster.now + 60
    assert write_s(leader) < SLACK_S
    assert leader.replica is not None and leader.replica.engine.hand_over(successor.name)
    assert cluster.run(1.0, lambda: cluster.leader() is successor)
    assert write_s(successor) < SLACK_S
    cluster.run(LEASE_S)
    assert sent and not [message for message in sent if isinstance(message, LeaseMessage)]
