"""Damage to the Raft log stops no node and costs no vote, if the state covers it or the scrub finds it."""

from __future__ import annotations

import os
import shutil
import signal

import pytest

from raftmft.node.host.datadir import DataDir
from raftmft.raft.anchor import read_anchor
from raftmft.raft.disk import OsDisk
from tests.support.cluster.copied_hosts import members
from tests.support.cluster.harness import wait_for
from tests.support.cluster.host_steps import add_user, get, put, recover
from tests.support.cluster.hosts import Host, Hosts

pytestmark = pytest.mark.contract("guarantees")

__all__ = ["members"]


def damage(host: Host, text: bytes) -> None:
    """Changes one byte of the first entry that contains `text`."""
    path = next(path for path in sorted(host.data_dir.glob("raft/journal.*[0-9]")) if text in path.read_bytes())
    with path.open("r+b") as file:
        os.pwrite(file.fileno(), b"\xff", file.read().index(text))


def start(hosts: Hosts, *members: Host) -> None:
    hosts.start(*members)
    hosts.wait_ready(*members)


def alone(hosts: Hosts) -> Host:
    start(hosts, a := hosts.init("a", "--name", "a"))
    add_user(hosts, a, "ann")
    put(a, "first-file", b"first")
    return a


def test_a_single_node_repairs_log_damage_that_its_saved_state_covers(hosts: Hosts) -> None:
    a = alone(hosts)
    hosts.end(a)
    damage(a, b"first-file")
    start(hosts, a)
    assert hosts.json(a, "scrub")["members"][0]["log"]["repaired"] == 1 and list(a.data_dir.glob("damaged/*journal*"))

    put(a, "second-file", b"second")
    hosts.run("backup", "create", "--out", str(hosts.folder / "backup"), "--data-dir", str(a.data_dir))
    applied = int(max(a.data_dir.glob("raft/snapshot.*[0-9]")).suffix[1:])

    def is_anchored() -> bool:
        shutil.copy(a.data_dir / "raft/anchor", hosts.folder)  # reading locks the file
        return read_anchor(OsDisk(), str(hosts.folder / "journal")).image.base[0] >= applied

    wait_for("the anchor of the backup's checkpoint", is_anchored)
    put(a, "third-file", b"third")
    hosts.end(a, signal.SIGKILL)
    damage(a, b"second-file")
    report = hosts.json(a, "recover", "--dry-run")
    assert (report["files"], report["log_damage"]) == (3, None)
    start(hosts, a)
    assert [get(a, f"{name}-file") for name in ("first", "second", "third")] == [b"first", b"second", b"third"]


def test_recover_reports_and_accepts_what_a_cluster_of_one_has_lost(hosts: Hosts) -> None:
    a = alone(hosts)
    put(a, "second-file", b"second")
    put(a, "third-file", b"third")
    hosts.end(a, signal.SIGKILL)
    damage(a, b"second-file")
    report = hosts.json(a, "recover", "--dry-run")
    assert report["files"] == 1 and f"Entries {report['last_index'] + 1} to at least" in report["log_damage"]
    hosts.start(a)
    assert a.process.wait(60) == 1 and "raftmft recover" in a.log.read_text().splitlines()[-1]
    recover(hosts, a)
    start(hosts, a)
    put(a, "later", b"later")

    hosts.end(a)
    shutil.rmtree(a.data_dir / "raft")
    assert "is lost" in recover(hosts, a)["log_damage"]
    start(hosts, a)
    assert (get(a, "first-file"), get(a, "later")) == (b"first", b"later")


@pytest.mark.timings({"raft.journal.MEMORY_BYTES": 16 << 10})
def test_a_follower_gets_a_snapshot_if_the_leader_cannot_read_its_log(hosts: Hosts) -> None:
    a = alone(hosts)
    put(a, "filler", os.urandom(40_000))
    put(a, "last", b"last")
    damage(a, b"first-file")
    start(hosts, b := hosts.join("b", hosts.token(a)))
    wait_for("the snapshot", lambda: "installed the snapshot" in b.log.read_text())
    assert get(b, "first-file") == b"first" and a.process.poll() is None


@pytest.mark.timings({"node.chunks.log_scrubber.FIRST_SCRUB_S": 0.5, "node.chunks.log_scrubber.SCRUB_EVERY_S": 0.5})
def test_the_regular_scrub_replaces_a_deleted_segment(hosts: Hosts) -> None:
    a = alone(hosts)
    (a.data_dir / "raft/journal.00000001").unlink()
    wait_for("the repair", lambda: "the Raft log was repaired" in a.log.read_text())
    hosts.end(a, signal.SIGKILL)
    start(hosts, a)
    assert get(a, "first-file") == b"first"


@pytest.mark.timings({"node.chunks.log_scrubber.FIRST_SCRUB_S": 3600.0})
def test_the_quorum_returns_after_hidden_damage_while_another_member_is_replaced(
    hosts: Hosts, members: list[Host]
) -> None:
    a, b, c = members
    put(a, "first-file", b"first")
    assert get(b, "first-file") == b"first"
    identities = [DataDir(host.data_dir).read_seed().me for host in (a, b)]
    damage(a, b"first-file")
    damage(b, b"first-file")
    found = hosts.json(b, "scrub", "--now", "--member", b.name)["members"][0]["log"]
    assert (found["bad"], found["repaired"]) == (1, 1) and list(b.data_dir.glob("damaged/*journal*"))
    hosts.end(c, signal.SIGKILL)
    shutil.rmtree(c.data_dir / "raft")
    hosts.end(a)  # its damage is still hidden
    hosts.end(b, signal.SIGKILL)
    hosts.start(c, a, b)
    hosts.settle(a, b, c)
    assert [DataDir(host.data_dir).read_seed().me for host in (a, b)] == identities
    assert get(c, "first-file") == b"first"
