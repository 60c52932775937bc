"""A member whose state differs from the others' replaces it, while the others keep serving.

In the processes themselves states are compared every POINT_EVERY entries, and one member's apply gives new directories
another mode while a file tells it to.
"""

from __future__ import annotations

import json
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from tests.support import tiers
from tests.support.cluster import injection
from tests.support.cluster.fixtures import Clusters
from tests.support.cluster.harness import Cluster, process_is_alive, wait_for

POINT_EVERY = tiers.scaled(60, 200)
pytestmark = pytest.mark.timings({"core.machine.divergence.POINT_EVERY": POINT_EVERY})
IDLE = {"node.members.divergence.IDLE_EVERY_S": 1, "node.members.divergence.REPEAT_S": 0.5}
ODD = """
import os
from raftmft.core.machine.state_machine import Machine
run = Machine._run

def odd(self, index, command):
    result = run(self, index, command)
    if type(command).__name__ == "Mkdir" and os.path.exists(os.path.join(os.path.dirname(self.path), "odd")):
        self._db.execute("UPDATE inodes SET mode = 448 WHERE id = ?", (index,))
    return result

Machine._run = odd
"""


@pytest.fixture
def cluster(clusters: Clusters, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    cluster = clusters(start=False)
    prelude = injection.prelude
    monkeypatch.setattr(injection, "prelude", lambda *arguments: prelude(*arguments) + ODD)
    return cluster


def mkdirs(cluster: Cluster, name: str, first: int, count: int) -> None:
    cluster.sftp(name, "".join(f"mkdir d{number}\n" for number in range(first, first + count)))


def log_of(cluster: Cluster, name: str) -> str:
    return (cluster.folder / f"{name}.log").read_text()


def change_a_row(cluster: Cluster, name: str) -> Path:
    """Renames a file in one member's state, with valid checksums. Returns the data directory."""
    folder = Path(cluster.node(name)["data_dir"])
    with closing(sqlite3.connect(folder / "state/state.db", timeout=60)) as db, db:
        assert db.execute("UPDATE dentries SET name = ? WHERE name = ?", (b"wrong", b"invoice")).rowcount
    return folder


@pytest.mark.timings(IDLE)
def test_the_idle_leader_replaces_a_wrong_state_and_fetches_the_chunks_that_it_lacks(
    clusters: Clusters, tmp_path: Path
) -> None:
    cluster = clusters()
    odd = cluster.leader()
    (tmp_path / "data").write_bytes(bytes(range(256)) * 1000)
    cluster.sftp(odd, f"put {tmp_path}/data invoice\n")
    cluster.settle()
    for segment in Path(cluster.node(odd)["data_dir"]).glob("chunks/*.seg"):
        segment.unlink()
    folder = change_a_row(cluster, odd)
    wait_for("the rejoin", lambda: "has rejoined as member" in log_of(cluster, odd))
    cluster.wait_ready()
    assert "invoice" in cluster.sftp(odd, "ls -1\n").stdout.decode().split()
    for name in cluster.names:
        wait_for(
            "the report",
            lambda name=name: (
                (status := cluster.status(name))["verdict"] == "ok"
                and "replaced-states" in [entry["kind"] for entry in status["attention"]]
            ),
        )
        assert log_of(cluster, name).count("replaces its state") == (name == odd)
    cluster.run("check", "sync")
    with closing(sqlite3.connect(folder / "diverged/state.db")) as kept:
        assert (b"wrong",) in kept.execute("SELECT name FROM dentries").fetchall()


@pytest.mark.timings(IDLE)
def test_two_members_that_differ_keep_their_states_and_report_it(clusters: Clusters) -> None:
    cluster = clusters(2)
    cluster.sftp("n1", "mkdir invoice\n")
    cluster.settle()
    folder = change_a_row(cluster, "n2")
    for name in cluster.names:
        wait_for("the report", lambda name=name: "differs from this member's" in str(cluster.status(name)["reasons"]))
        assert cluster.status(name)["verdict"] == "degraded"
    checked = cluster.run("check", "sync", "-o", "json", node="n1", check=False)
    assert checked.returncode == 1 and json.loads(checked.stdout)["differing"] == ["n2"]
    assert not (folder / "diverged.json").exists()


def test_without_heal_the_divergent_member_stops_and_the_others_keep_serving(cluster: Cluster) -> None:
    first = "n1"
    other = "n2"
    odd = "n3"
    settings = cluster.folder / odd / "raftmft.toml"
    lines = [line for line in settings.read_text().splitlines() if not line.startswith("heal ")]
    settings.write_text("\n".join(["heal = false", *lines, ""]))
    cluster.start()
    made = POINT_EVERY + 20
    mkdirs(cluster, first, 0, made)
    mark = Path(cluster.node(odd)["data_dir"]) / "state" / "odd"
    mark.touch()
    pid = cluster.pid(odd)
    while cluster.pid_or(odd):  # no outcome shows it: it takes a digest of rows
        mkdirs(cluster, first, made, POINT_EVERY // 2)
        made += POINT_EVERY // 2
        assert made < 10_000, "nobody noticed"
    wait_for("its last words", lambda: not process_is_alive(pid))  # they come after the pid file is gone
    lines = [line for line in log_of(cluster, odd).splitlines() if "a majority: this member stops" in line]
    assert len(lines) == 1 and "the rows of the state here differ from those of" in lines[0]
    assert "Traceback" not in log_of(cluster, odd)
    mkdirs(cluster, other, made, 20)
    assert not any("this member stops" in log_of(cluster, name) for name in (first, other))

    mark.unlink()
    cluster.restart(odd)
    cluster.wait_ready(odd)
    mkdirs(cluster, odd, made + 20, 2 * POINT_EVERY + 20)
    assert cluster.pid_or(odd) and f"d{made}" in cluster.sftp(odd, "ls -1\n").stdout.decode().split()
