"""Large clusters in the simulation. See scale.py."""

from __future__ import annotations

import pytest

from raftmft.raft.messages import decode
from raftmft.raft.readindex import ReadMessage
from raftmft.raft.timing import RaftTiming
from tests.sim import scale
from tests.sim.clients import Clients
from tests.support.tiers import scaled


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(scaled(1, 10)))
def test_64_members_serve_while_any_31_are_down(seed: int) -> None:
    scale.survive_minorities(seed, 64, rounds=scaled(2, 8))


@pytest.mark.parametrize("size", [3, 9])
def test_followers_that_stop_silently_delay_one_commit_by_about_a_tick(size: int) -> None:
    with scale.running(0, size) as cluster:
        leader = cluster.leader()
        clients = Clients(cluster)
        assert leader is not None
        clients.stopped = True  # no reads follow the writes
        cluster.run(0.5)
        chosen: list[str] = []
        leader.on_leave = lambda out: chosen.append(out.member)
        for _ in range(5):  # a heartbeat may coincide with a write
            chosen.clear()
            scale.time_to_write_s(cluster, clients, leader)
            if len(chosen) == size // 2:
                break
        assert len(chosen) == size // 2, "an entry is sent to a majority only"
        cluster.cut_ways = {(name, leader.name) for name in chosen}
        times_s = [scale.time_to_write_s(cluster, clients, leader) for _ in range(20)]
    assert 0.01 < times_s[0] < 1.5 * cluster.timing.tick_s and max(times_s[1:]) < 0.01


def test_a_commit_costs_the_messages_of_a_majority() -> None:
    cost = scale.upload_cost(9, sessions=1, barriers=0, seconds=0.5)
    heartbeat_messages = 2 * 8 * (0.5 / RaftTiming().heartbeat_s + 1)
    assert cost.uploads > 50
    # The command, its position and its commit, and the entry and its acknowledgment for four followers.
    assert cost.total <= 3 + 2 * 4 + heartbeat_messages / cost.uploads


def test_a_read_costs_the_leader_of_nine_one_request_and_one_reply() -> None:
    with scale.running(0, 9) as cluster:
        leader = cluster.leader()
        handled = list[object]()
        values = list[int | None]()
        assert leader is not None
        cluster.run(0.5)
        for member in cluster.members.values():
            member.on_leave = lambda out, name=member.name: (
                handled.append(decode(out.body)) if leader.name in (name, out.member) else None
            )
        for member in cluster.members.values():
            if member is not leader and member.frontend is not None:
                member.frontend.read(0, values.append, may_be_timed=False)
        cluster.run(0.5)
    assert values == [0] * 8
    assert len([message for message in handled if isinstance(message, ReadMessage)]) == 2 * 8
