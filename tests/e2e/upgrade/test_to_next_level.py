"""A rolling upgrade with real processes: members of this version are replaced, one after another and while
clients upload, by a version that knows one more feature level (tests/support/next_level.py). The new level is
used only once the last member is upgraded, and the older version then cannot come back.

Outside soaks, the cluster has one member, because test_from_0_6.py upgrades three.
"""

from __future__ import annotations

import json
import os
import signal
import sqlite3
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support import tiers
from tests.support.cluster.harness import Cluster, process_is_alive, wait_for
from tests.support.cluster.hosts import Hosts, refused
from tests.support.cluster.templates import ForkedCluster
from tests.support.cluster.timeouts import run_with
from tests.support.cluster.upgrades import Load, agree
from tests.support.next_level import FEATURES, NEXT, VERSION
from tests.support.suite import forked

ROOT = Path(__file__).parents[3]
MAX_PAUSE_S = 3.0
"""Promise 6 of docs/contract.md: for so long writes may pause. An upgrade hands leadership over, and should need much
less.
"""
BEFORE = NEXT - 1
LINE = f"the cluster is at feature level {NEXT} and this program knows level {BEFORE} only"


@pytest.fixture(scope="module")
def newer_path(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The PYTHONPATH with which `raftmft` is the next version."""
    folder = tmp_path_factory.mktemp("newer")
    (folder / "sitecustomize.py").write_text("from tests.support.next_level import install\ninstall()\n")
    with forked.server_with(PYTHONPATH=(path := f"{folder}:{ROOT}")):
        yield path


@pytest.fixture
def newer(newer_path: str) -> dict[str, str]:
    """The environment in which `raftmft` is the next version."""
    return {**os.environ, "PYTHONPATH": newer_path}


def stop_node(cluster: Cluster, name: str) -> None:
    """SIGTERM, as `systemctl stop`; returns when it has ended."""
    pid = cluster.pid(name)
    os.kill(pid, signal.SIGTERM)
    wait_for(f"the end of {name}", lambda: not process_is_alive(pid))  # its lock outlasts node.pid


def query(cluster: Cluster, name: str, sql: str) -> list[tuple[Any, ...]]:
    """Rows of a member's own state."""
    db = sqlite3.connect(f"file:{cluster.node(name)['data_dir']}/state/state.db?mode=ro", uri=True)
    try:
        return db.execute(sql).fetchall()
    finally:
        db.close()


def level(cluster: Cluster, name: str) -> int:
    document = cluster.status(name)
    return int(document.get("feature_level", 0))


@pytest.mark.timed
def test_members_are_upgraded_one_by_one_under_load(
    clusters: Callable[[int], ForkedCluster], newer: dict[str, str], hosts: Hosts, tmp_path: Path
) -> None:
    cluster = clusters(tiers.scaled(1, 3))
    cluster.unpin()  # sessions are relayed between the versions, and to members that are about to stop
    source = tmp_path / "s"
    source.write_bytes(b"x" * 5000)
    load = Load(cluster, source)
    load.start()
    try:
        wait_for("uploads", lambda: len(load.times) > 2)
        leader = cluster.leader()
        for number, name in enumerate([*[n for n in cluster.names if n != leader], leader]):
            wait_for("equal states", lambda: agree(cluster, FEATURES))
            assert {level(cluster, node) for node in cluster.names} == {BEFORE}, "one does not know the next one yet"
            cluster.sftp(cluster.names[0], f"mkdir before{number}\n")
            assert not query(cluster, name, "SELECT name FROM sqlite_master WHERE name = 'marks'")
            stop_node(cluster, name)
            cluster.start_node(name, env=newer)
            cluster.settle(copies=False)
            cluster.wait_ready(name)
            done = len(load.times)
            wait_for("further uploads", lambda done=done: len(load.times) > done + 1)  # type: ignore[misc]
        wait_for("the next level everywhere", lambda: {level(cluster, node) for node in cluster.names} == {NEXT})
        done = len(load.times)
        wait_for("further uploads", lambda: len(load.times) > done + 2)
    finally:
        pause_s = load.end()
    usual_s = sorted(b - a for a, b in zip(load.times, load.times[1:], strict=False))[len(load.times) // 2]
    print(f"{len(load.times)} uploads, one every {usual_s:.2f} s, longest pause {pause_s:.2f} s")
    tiers.assert_within(pause_s, MAX_PAUSE_S + 2 * max(usual_s, 1.0), "the longest pause, with a client's own time")

    # What the level brings is used from now on, through every node, and all states are the same.
    assert not query(cluster, cluster.names[0], "SELECT * FROM marks")
    for name in cluster.names:
        cluster.sftp(name, f"mkdir after_{name}\n")
    cluster.settle()
    assert all(len(query(cluster, name, "SELECT * FROM marks")) == len(cluster.names) for name in cluster.names)
    wait_for("equal states", lambda: agree(cluster, FEATURES))
    listed = cluster.sftp(cluster.names[0], "ls -1\n").stdout.decode().split()
    assert {*load.names, *(f"before{number}" for number in range(len(cluster.names)))} <= set(listed), (
        "nothing acknowledged is lost"
    )

    # People see it.
    members = json.loads(cluster.run("member", "list", "-o", "json").stdout)
    assert {(m["version"], m["feature_level"]) for m in members} == {(VERSION, NEXT)}
    assert f"feature level {NEXT}" in cluster.run("status").stdout.decode()

    # The older version cannot come back, nor come in.
    back = cluster.names[-1]
    stop_node(cluster, back)
    older = ("node", "--data-dir", cluster.node(back)["data_dir"])
    old = run_with({}, *older)
    assert old.returncode == 1 and LINE in old.stderr.decode(), old.stderr.decode()
    assert old.stderr.count(b"\n") == 1, "one line"
    Path(cluster.node(back)["data_dir"], "state", "clean").unlink()  # as after a kill: the state is made again
    old = run_with({}, *older)
    last = old.stderr.decode().splitlines()[-1]
    assert old.returncode == 1 and last.startswith("raftmft: ") and LINE in last, old.stderr.decode()
    cluster.start_node(back, env=newer)
    cluster.settle()
    token = cluster.run("token", "create").stdout.decode().split()[-1]
    assert LINE in refused(hosts.run_join("new", token, "--name", "n9"))
    assert not (tmp_path / "new").exists()


@pytest.mark.soak
def test_a_partial_upgrade_can_be_rolled_back(cluster: ForkedCluster, newer: dict[str, str]) -> None:
    name = max(set(cluster.names) - {cluster.leader()})
    before = {m["version"] for m in json.loads(cluster.run("member", "list", "-o", "json").stdout)}
    for env, words in ((newer, f"feature level {BEFORE}, and {NEXT} once "), (dict(os.environ), "")):
        stop_node(cluster, name)
        cluster.start_node(name, env=env)
        cluster.settle()
        assert words in cluster.run("status").stdout.decode()
        cluster.sftp(name, "mkdir new\n" if words else "mkdir old\n")
        assert level(cluster, name) == BEFORE
    assert before == {m["version"] for m in json.loads(cluster.run("member", "list", "-o", "json").stdout)}
    wait_for("equal states", lambda: agree(cluster, FEATURES))
