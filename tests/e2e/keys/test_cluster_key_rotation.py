"""After a member is excluded, the cluster key changes. test_missed_renewal.py has a member that is away meanwhile."""

from __future__ import annotations

import pytest

from raftmft.cli.main import REMOVED
from raftmft.cluster.keyring import KeyRing
from raftmft.node.host.datadir import DataDir
from tests.support.cluster.harness import wait_for
from tests.support.cluster.hosts import Hosts
from tests.support.cluster.timeouts import STEADY_LEADER


@pytest.mark.timings(STEADY_LEADER)
def test_a_host_that_joins_after_a_rotation_knows_the_new_key_only(hosts: Hosts) -> None:
    first = hosts.init("h1", "--name", "h1")
    hosts.start(first)
    hosts.wait_ready(first)
    second = hosts.join("h2", hosts.token(first))
    assert hosts.run("member", "remove", "h2", "--force", "--data-dir", str(first.data_dir)).returncode == 0
    ring = first.data_dir / "keys" / "cluster.key"
    old = KeyRing.load(second.data_dir / "keys" / "cluster.key").names()
    wait_for("another key", lambda: KeyRing.load(ring).names() != old and len(KeyRing.load(ring).names()) == 1)
    wait_for("a checkpoint with that key", lambda: not DataDir(first.data_dir).retired_key.exists())
    assert KeyRing.load(ring).names()[0].encode() in (first.data_dir / "raft/checkpoint/state.db").read_bytes()
    third = hosts.join("h3", hosts.token(first))
    assert KeyRing.load(third.data_dir / "keys" / "cluster.key").names() == KeyRing.load(ring).names()
    hosts.start(third)
    hosts.settle(first, third)
    # The host that was removed before it ever ran is nobody when it runs now.
    hosts.start(second)
    refusal = f"{DataDir(first.data_dir).read_seed().me} refused the link: your certificate is not listed"
    wait_for("it to say so, whichever of the two was to dial", lambda: refusal in second.log.read_text())
    assert second.process is not None and second.process.wait(60) == REMOVED, "it stops, as it was removed"
    term = hosts.json(first, "status")["term"]
    assert [m["name"] for m in hosts.members(first)] == ["h1", "h3"]
    hosts.end(second)
    assert hosts.json(first, "status")["term"] == term, "it disturbed nobody"
