"""`raft.max_voters` on real processes: a non-voter is a full member, and gets a vote when one is needed."""

from __future__ import annotations

import json
import os
import signal
from pathlib import Path

import pytest

from tests.support.cluster.harness import Cluster, wait_for
from tests.support.cluster.host_steps import get, put, recover, three
from tests.support.cluster.hosts import Hosts

pytestmark = pytest.mark.contract(6)


def non_voters(cluster: Cluster, node: str) -> list[str]:
    return [member["name"] for member in cluster.status(node).get("members", []) if member["role"] == "non-voter"]


@pytest.mark.timings({"raft.voters.REPLACE_AFTER_S": 2.0})
def test_non_voters_serve_clients_can_lead_and_replace_dead_voters(five: Cluster, tmp_path: Path) -> None:
    assert json.loads(five.run("config", "get", "raft.max_voters", "-o", "json").stdout)["value"] == "5"
    five.run("config", "set", "raft.max_voters", "3")

    def two_non_voters(node: str) -> list[str]:
        return wait_for("two non-voters", lambda: found if len(found := non_voters(five, node)) == 2 else [])

    leader, other = two_non_voters("n1")
    content = {"small": os.urandom(100), "large": os.urandom(200_000)}
    for name, data in content.items():
        (tmp_path / name).write_bytes(data)
    five.sftp(leader, f"lcd {tmp_path}\nput small\nput large")
    five.sftp(other, f"lcd {tmp_path}\nget small small.back\nget large large.back")
    assert {name: (tmp_path / f"{name}.back").read_bytes() for name in content} == content

    five.run("member", "transfer-leader", leader)
    first, second = sorted(set(five.names) - {leader, *two_non_voters(leader)})
    wait_for("the tolerance of three voters", lambda: five.status(leader)["can_lose"]["members"] == 1)
    assert "a quorum needs 2 of the voters" in five.run("status", check=False, node=leader).stdout.decode()
    five.kill(first)
    wait_for("the dead voter to be replaced", lambda: first in two_non_voters(leader))
    five.kill(second)
    wait_for("both dead voters to be replaced", lambda: two_non_voters(leader) == [first, second])
    wait_for(
        "the copies to limit the tolerance, and not the voters",
        lambda: "only 1 copy" in five.status(leader)["can_lose_note"],
    )

    # Two members are now a quorum, which is also enough to rotate the cluster key after a removal.
    five.kill(min(set(five.names) - {leader, first, second}))
    five.run("member", "remove", first, "--force", "--yes", node=leader)
    wait_for("the new cluster key", lambda: "cluster key " in str(five.audit(node=leader)))


@pytest.mark.soak
def test_a_host_joins_without_a_vote_and_a_non_voter_can_recover_the_cluster(hosts: Hosts) -> None:
    a, b, c = three(hosts)
    assert hosts.json(a, "status")["voting"]["limit"] == 5
    hosts.json(a, "config", "set", "raft.max_voters", "3")
    hosts.json(a, "config", "set", "reads.mode", "leased")
    d = hosts.join("d", hosts.token(a))
    hosts.start(d)
    hosts.settle(a, b, c, d)
    assert hosts.json(d, "status")["voting"]["non_voters"] == ["d"]
    put(a, "kept", b"content")
    assert get(d, "kept") == b"content"

    hosts.json(a, "member", "transfer-leader", "a")
    hosts.json(a, "member", "drain", "b")
    wait_for("d to take over the vote", lambda: hosts.json(b, "status")["voting"]["non_voters"] == ["b"])
    hosts.json(b, "member", "undrain", "b")
    for host in (b, a, c, d):
        hosts.end(host, signal.SIGKILL)
    assert recover(hosts, b)["is_voter"] is False
    hosts.start(b)
    hosts.wait_ready(b)
    put(b, "new", b"more")
    assert (get(b, "kept"), get(b, "new")) == (b"content", b"more")
