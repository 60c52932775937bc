"""Snapshots and clones of real nodes, and the recovery of docs/recovery/virtual-machines.md."""

from __future__ import annotations

import os
import re
import shutil
import signal
from pathlib import Path

from raftmft.cli.server.dev import free_ports
from raftmft.node.host.datadir import DataDir
from tests.support.cluster.fixtures import Clusters
from tests.support.cluster.harness import Cluster, wait_for

CONTENT = os.urandom(300_000)


def copy(cluster: Cluster, source: str, target: str) -> None:
    shutil.rmtree(cluster.folder / target, ignore_errors=True)
    shutil.copytree(
        cluster.folder / source, cluster.folder / target, ignore=shutil.ignore_patterns("*.sock", "node.pid")
    )


def revert(cluster: Cluster, *names: str) -> None:
    cluster.kill(*names)
    for name in names:
        copy(cluster, f"{name}.snapshot", name)
    cluster.restart(*names)


def started_after_snapshots(clusters: Clusters) -> Cluster:
    cluster = clusters(3, start=False)
    for name in ("n2", "n3"):
        copy(cluster, name, f"{name}.snapshot")
    upload(cluster.start(), "n1", "newer")
    return cluster


def upload(cluster: Cluster, node: str, name: str) -> None:
    (source := cluster.folder / "source").write_bytes(CONTENT)
    cluster.sftp(node, f"put {source} {name}")


def serves(cluster: Cluster, node: str, name: str) -> bool:
    target = cluster.folder / "target"
    return cluster.sftp(node, f"get {name} {target}", check=False).returncode == 0 and target.read_bytes() == CONTENT


def identity(cluster: Cluster, name: str) -> str:
    return DataDir(cluster.folder / name).read_seed().me


def log_of(cluster: Cluster, name: str) -> str:
    return (cluster.folder / f"{name}.log").read_text()


def wait_reported(cluster: Cluster, words: str) -> None:
    def is_reported(name: str) -> bool:
        status = cluster.status(name)
        return status.get("verdict") != "ok" and any(
            words in reason and "raftmft recover" in reason for reason in status.get("reasons", ())
        )

    wait_for(words, lambda: all(is_reported(name) and words in log_of(cluster, name) for name in cluster.names))


def test_a_leader_that_is_reverted_to_a_live_snapshot_rejoins(cluster: Cluster) -> None:
    leader = cluster.leader()
    old_id = identity(cluster, leader)
    other = next(name for name in cluster.names if name != leader)
    os.kill(cluster.pid(leader), signal.SIGSTOP)
    threads = Path(f"/proc/{cluster.pid(leader)}/task")
    wait_for("the pause", lambda: all(") T " in path.read_text() for path in threads.glob("*/stat")))
    copy(cluster, leader, f"{leader}.snapshot")
    os.kill(cluster.pid(leader), signal.SIGCONT)
    cluster.settle()
    upload(cluster, leader, "newer")
    cluster.settle()
    revert(cluster, leader)
    wait_for("the rejoin", lambda: "has rejoined" in log_of(cluster, leader))
    cluster.settle()
    assert identity(cluster, leader) != old_id and list((cluster.folder / leader / "damaged").glob("*journal*"))
    assert serves(cluster, leader, "newer")
    wait_for("ok", lambda: cluster.status(other)["verdict"] == "ok")

    revert(cluster, leader)  # this snapshot has an identity that no longer exists
    assert cluster.restarted[-1].wait(120) == 6
    assert "raftmft join --replace" in log_of(cluster, leader).splitlines()[-1]


def test_clones_exit_and_never_replace_the_original(clusters: Clusters) -> None:
    cluster = started_after_snapshots(clusters)
    old_id = identity(cluster, "n3")

    def clone(target: str, name: str) -> None:
        copy(cluster, "n3.snapshot", target)
        settings = cluster.folder / target / "raftmft.toml"
        ports = iter(free_ports(8))
        text = re.sub(r"(?m)(?<=_port = )[1-9]\d*$", lambda _: str(next(ports)), settings.read_text())
        settings.write_text(text.replace('"n3"', f'"{name}"'))

    def assert_refused(target: str) -> None:
        assert cluster.start_node(target).wait(120) == 6
        assert "is a clone" in log_of(cluster, target).splitlines()[-1]

    clone("n4", "n3")
    assert_refused("n4")
    clone("n5", "n3")
    for segment in (cluster.folder / "n5/raft").glob("journal.*"):  # so that it asks to rejoin at once
        segment.unlink()
    assert_refused("n5")
    assert serves(cluster, "n3", "newer")

    cluster.kill("n3")
    clone("n6", "n6")
    for target in ("n4", "n5", "n6"):
        assert_refused(target)
    cluster.restart("n3")
    cluster.settle()
    assert identity(cluster, "n3") == old_id


def test_reverted_members_wait_without_voting_while_the_others_have_no_quorum(clusters: Clusters) -> None:
    cluster = started_after_snapshots(clusters)
    cluster.kill("n3")
    revert(cluster, "n2")
    record = cluster.folder / "n2/raft/history"
    wait_for("the record", lambda: b"reverted" in record.read_bytes())
    cluster.kill("n1", "n2")
    copy(cluster, "n3.snapshot", "n3")
    cluster.restart("n2", "n3")
    wait_for("the refusal", lambda: "member n2 has gone back in time" in log_of(cluster, "n3"))
    cluster.restart("n1")
    wait_reported(cluster, "gone back in time")
    assert {cluster.status(name)["verdict"] for name in cluster.names} == {"no-quorum"}
    assert not list(cluster.folder.glob("n?/keys/return"))


def test_both_sides_of_a_fork_keep_their_files_until_the_recovery(clusters: Clusters) -> None:
    cluster = started_after_snapshots(clusters)
    cluster.settle()
    cluster.restarted[0].terminate()
    cluster.restarted[0].wait(120)
    revert(cluster, "n2", "n3")
    cluster.settle("n2", "n3", copies=False)
    upload(cluster, "n2", "forked")
    cluster.restart("n1")
    wait_reported(cluster, "have forked")
    wait_for("no tolerance", lambda: cluster.status("n2")["can_lose"]["members"] == 0)
    assert ["forked" in str(record) for record in cluster.audit("--kind", "publish", node="n2")] == [True]
    assert serves(cluster, "n2", "forked")

    cluster.stop()
    cluster.run("recover", "--i-accept-data-loss", "dev", node="n1")
    cluster.restart("n1")
    cluster.wait_ready("n1")
    for name in ("n2", "n3"):
        (token := cluster.folder / "token").write_bytes(cluster.run("token", "create").stdout)
        cluster.run("join", "--replace", "--token-file", str(token), node=name)
        cluster.restart(name)
        cluster.wait_ready(name)
    cluster.settle()
    assert all(serves(cluster, name, "newer") for name in cluster.names)
    wait_for("ok", lambda: cluster.status()["verdict"] == "ok")
    assert not any("Traceback" in log_of(cluster, name) for name in cluster.names)
