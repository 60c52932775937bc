"""RaftDriver.barrier under a read lease."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from unittest.mock import Mock

import pytest
import trio

from raftmft.core.commands import CommandId, Envelope, NoOp
from raftmft.errors import NoQuorum
from raftmft.raft.leases import LeaseHost
from raftmft.raft.messages import AppendEntries, ReadIndexReply, ReadIndexRequest, decode
from tests.support.raft.cluster import Host, LiveCluster, quick_disk, until
from tests.support.virtual_time import virtual_time

pytestmark = pytest.mark.slow

__all__ = ["quick_disk", "virtual_time"]


@pytest.fixture
async def cluster(tmp_path: Path, nursery: trio.Nursery) -> AsyncIterator[LiveCluster]:
    cluster = LiveCluster(nursery, tmp_path)
    with trio.fail_after(15):
        await cluster.start()
        for host in cluster.hosts.values():
            lease = host.driver.alter(lambda replica: replica.lease)
            lease.host = Mock(LeaseHost)
            lease.clock = trio.current_time
        await until(lambda: all(host.driver.status().has_lease for host in cluster.hosts.values()))
        yield cluster
        await cluster.stop()


async def roles(cluster: LiveCluster) -> list[Host]:
    leader = await cluster.leader()
    return sorted(cluster.hosts.values(), key=lambda host: host is not leader)


async def test_a_barrier_needs_no_message_until_the_lease_expires(cluster: LiveCluster) -> None:
    leader, follower, _ = await roles(cluster)
    cluster.cut = set(cluster.names)
    for host in (leader, follower):
        assert await host.driver.barrier(timeout_s=0.05)
    with pytest.raises(NoQuorum):
        await follower.driver.barrier(timeout_s=0.05, timed=True)
    await until(lambda: not follower.driver.status().has_lease)
    with pytest.raises(NoQuorum):
        await follower.driver.barrier(timeout_s=0.05)


async def test_a_barrier_waits_until_the_local_log_is_applied(cluster: LiveCluster, nursery: trio.Nursery) -> None:
    leader, follower, _ = await roles(cluster)
    index = leader.driver.status().last_index + 1

    def hides_commit(source: str, target: str, body: bytes) -> bool:
        message = decode(body)
        return target == follower.name and (
            isinstance(message, ReadIndexReply) or isinstance(message, AppendEntries) and message.commit_index >= index
        )

    cluster.drop = hides_commit
    assert (await leader.driver.propose(Envelope(NoOp(b"a"), CommandId("test", 1, 1)), timeout_s=1)).index == index
    results: list[object] = []
    follower.driver.read_then(1.0, results.append)
    assert follower.driver.status().has_lease and not results
    cluster.drop = lambda source, target, body: isinstance(decode(body), ReadIndexRequest | ReadIndexReply)
    await until(lambda: bool(results))
    assert results == [index] and follower.machine.payloads == [b"a"]


async def test_a_member_that_stops_serving_gives_up_its_lease_and_delays_nothing(cluster: LiveCluster) -> None:
    leader, follower, _ = await roles(cluster)
    board = follower.driver.alter(lambda replica: replica.lease.host)
    board.clear.assert_not_called()
    board.is_serving.return_value = False
    await until(lambda: follower.name not in leader.driver.alter(lambda replica: replica.engine.holders))
    board.clear.assert_called_once()
    assert leader.driver.status().has_lease and not follower.driver.status().has_lease
