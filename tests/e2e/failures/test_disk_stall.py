"""A disk that does not answer for a while, below a real node: 2.5 s move no leader, 10 s do.

What node processes write into the page cache goes on, what must reach the disk waits, as with a real disk that stalls.
(tests/raft/test_stall.py has the same without processes, and what the syncs themselves do.)
"""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from tests.support import tiers
from tests.support.cluster.fixtures import Clusters
from tests.support.cluster.harness import wait_for
from tests.support.cluster.injection import FAST_REPAIR
from tests.support.cluster.power import ForkedPoweredCluster, PoweredCluster, StallingDisk, why_not
from tests.support.cluster.timeouts import STEADY_GOSSIP, STEADY_LEADER

pytestmark = [
    pytest.mark.skipif(bool(why_not()), reason=why_not()),
    pytest.mark.timed,
    pytest.mark.timings(FAST_REPAIR, STEADY_LEADER, STEADY_GOSSIP),
]
SHORT_S = 2.5
LONG_S = 10.0
MOST_S = 5.0


@pytest.fixture
def cluster(clusters: Clusters) -> Iterator[ForkedPoweredCluster]:
    with closing(ForkedPoweredCluster(clusters(start=False), kind=StallingDisk)) as cluster:
        yield cluster.start()


def stall(cluster: PoweredCluster, name: str) -> StallingDisk:
    disk = cluster.disks[name]
    assert isinstance(disk, StallingDisk)
    return disk


def add_user(cluster: PoweredCluster, name: str, node: str) -> None:
    cluster.run("user", "add", name, "--key", f"{cluster.about['users'][0]['key']}.pub", node=node)


@pytest.mark.soak
@pytest.mark.timings({"raft.timing.RaftTiming.stall_s": 6.0})  # a busy machine prolongs the short stall
def test_leadership_moves_after_a_long_disk_stall_but_not_a_short_one(cluster: PoweredCluster) -> None:
    leader = cluster.leader()
    other = next(name for name in cluster.names if name != leader)
    term = cluster.status(other)["term"]
    with ThreadPoolExecutor(1) as beside, stall(cluster, leader).stalled():
        begun = time.monotonic()
        waits = beside.submit(cluster.sftp, other, "mkdir during-a-stall\n")
        wait_for("the end of a short stall", lambda: time.monotonic() > begun + SHORT_S)
    waits.result()  # it waited, since the leader's own sync did, and was acknowledged
    assert (cluster.leader(), cluster.status(other)["term"]) == (leader, term)
    with ThreadPoolExecutor(1) as beside, stall(cluster, leader).stalled():
        begun = time.monotonic()
        beside.submit(cluster.sftp, other, "mkdir during-another\n")  # a leader that writes nothing notices nothing
        wait_for(
            "another leader",
            lambda: any(m["role"] == "leader" and m["name"] != leader for m in cluster.status(other)["members"]),
        )
        tiers.assert_within(time.monotonic() - begun, LONG_S, "the move of leadership")
        add_user(cluster, "long", other)
    cluster.settle()
    assert "long" in cluster.run("user", "list", node=leader).stdout.decode()
    assert "during-a-stall" in cluster.sftp(leader, "ls -1\n").stdout.decode()
    assert cluster.status(other)["term"] <= term + 2


@pytest.mark.parametrize("role", ["leader", pytest.param("follower", marks=pytest.mark.soak)])
def test_a_disk_stall_delays_clients_of_other_nodes_only_briefly(
    cluster: ForkedPoweredCluster, tmp_path: Path, role: str
) -> None:
    """They wait for MOST_S at most, beside what an upload takes on this machine anyway. One that was just sent on to
    the stalled node is told so in that time, and its next try is served.
    """
    cluster.unpin()
    leader = cluster.leader()
    victim = leader if role == "leader" else next(name for name in cluster.names if name != leader)
    others = [name for name in cluster.names if name != victim]
    (tmp_path / "file").write_bytes(os.urandom(300_000))

    failed = []

    def upload(number: int) -> float:
        begun = time.monotonic()
        done = cluster.sftp(
            others[number % 2], f"put {tmp_path / 'file'} {number}\nget {number} {tmp_path / 'got'}\n", check=False
        )
        if done.returncode:
            failed.append((number, done.stderr))
        return time.monotonic() - begun

    usual_s = max(upload(number) for number in range(6))
    with stall(cluster, victim).stalled():
        begun = time.monotonic()
        took_s = []
        while time.monotonic() < begun + tiers.scaled(MOST_S, LONG_S) or len(took_s) < 4:
            took_s.append(upload(100 + len(took_s)))
    print(f"usually {usual_s:.1f} s, with a stalled {role} {max(took_s):.1f} s", failed)
    assert len(failed) <= 1, "\n".join(
        f"{name}: {line}" for name in cluster.names for line in cluster.log(name).splitlines()[-30:]
    )
    tiers.assert_within(max(took_s), MOST_S + usual_s, "an upload during the stall")
    cluster.wait_ready()
