"""A member whose state differs from the others' ends with one line; the others serve on; started again it agrees.

In the processes themselves states are compared every 200 entries, and one member's apply gives new directories
another mode while a file tells it to.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.cluster import injection
from tests.support.cluster.fixtures import Clusters
from tests.support.cluster.harness import Cluster, process_is_alive, wait_for

pytestmark = pytest.mark.timings({"core.machine.divergence.POINT_EVERY": 200})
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
    cluster, prelude = clusters(start=False), injection.prelude
    monkeypatch.setattr(injection, "prelude", lambda *arguments: prelude(*arguments) + ODD)
    return cluster.start()


def mkdirs(cluster: Cluster, name: str, first: int, count: int) -> None:
    cluster.sftp(name, "".join(f"mkdir d{number}\n" for number in range(first, first + count)))


def log_of(cluster: Cluster, name: str) -> str:
    return (cluster.folder / f"{name}.log").read_text()


def test_the_divergent_member_stops_and_the_others_keep_serving(cluster: Cluster) -> None:
    first, other, odd = cluster.names
    mkdirs(cluster, first, 0, 250)
    mark = Path(cluster.node(odd)["data_dir"]) / "state" / "odd"
    mark.touch()
    made, pid = 250, cluster.pid(odd)
    while cluster.pid_or(odd):  # no outcome shows it: it takes a digest of rows
        mkdirs(cluster, first, made, 100)
        made += 100
        assert made < 10_000, "nobody noticed"
    wait_for("its last words", lambda: not process_is_alive(pid))  # they come after the pid file is gone
    lines = [line for line in log_of(cluster, odd).splitlines() if "a majority: this member stops" in line]
    assert len(lines) == 1 and "the rows of the state here differ from those of" in lines[0]
    assert "Traceback" not in log_of(cluster, odd)
    mkdirs(cluster, other, made, 50)
    assert not any("this member stops" in log_of(cluster, name) for name in (first, other))

    mark.unlink()
    cluster.restart(odd)
    cluster.wait_ready(odd)
    mkdirs(cluster, odd, made + 50, 450)
    assert cluster.pid_or(odd) and f"d{made}" in cluster.sftp(odd, "ls -1\n").stdout.decode().split()
