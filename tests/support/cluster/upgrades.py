"""A cluster that starts with the previous release, and the upgrade of its nodes."""

from __future__ import annotations

import os
import sqlite3
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from raftmft.core.levels import CURRENT, Features
from raftmft.core.machine import database
from tests.support import tiers
from tests.support.cluster.fixtures import timings_of
from tests.support.cluster.harness import Cluster, process_is_alive, wait_for
from tests.support.cluster.released import LIBRARIES, is_in_history, released_commands, start_released
from tests.support.cluster.templates import ForkedCluster

needs_release = pytest.mark.skipif(
    not (is_in_history() and LIBRARIES.is_dir()), reason="the git history or the libraries of the release are missing"
)


class ReleasedCluster(ForkedCluster):
    """`raftmft dev` of a release starts it. A node that is started again is a fork of the present version."""

    start = Cluster.start

    def __init__(self, folder, timings, programs=None):
        super().__init__(folder, timings)
        self._programs = programs

    def start_release(self, nodes):
        self.options = ["--nodes", str(nodes)]
        start_released(self, programs=self._programs)


def shared_programs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Returns the directory in which all processes of a test run keep the released programs."""
    own = tmp_path_factory.getbasetemp()
    return own.parent if "PYTEST_XDIST_WORKER" in os.environ else own


@pytest.fixture
def old(request, tmp_path, tmp_path_factory):
    cluster = ReleasedCluster(tmp_path / "c", timings_of(request), shared_programs(tmp_path_factory))
    try:
        yield cluster
    finally:
        cluster.destroy()


def restart(cluster, name, end, *, released=False, copies=True):
    """Ends a node with a signal, and starts the present version in its place, or the previous release."""
    os.kill(pid := cluster.pid(name), end)
    wait_for("its end", lambda: not process_is_alive(pid))
    if released:
        with released_commands(cluster):
            Cluster.start_node(cluster, name)
    else:
        cluster.restart(name)
    cluster.settle(copies=copies)


def agree(cluster: Cluster, known: Features = CURRENT) -> bool:
    """Whether all members are seen at the same index now. AssertionError if two have another state at one index."""
    return agree_in([Path(cluster.node(name)["data_dir"]) for name in cluster.names], known)


def agree_in(data_dirs: list[Path], known: Features = CURRENT) -> bool:
    """Like `agree`, for the members with these data directories."""
    found: dict[int, set[str]] = {}
    for data_dir in data_dirs:
        db = sqlite3.connect(f"file:{data_dir}/state/state.db?mode=ro", uri=True)
        try:
            db.execute("BEGIN")
            (applied,) = db.execute("SELECT applied FROM clock").fetchone()
            found.setdefault(applied, set()).add(database.digest(db, known))
        finally:
            db.close()
    assert all(len(digests) == 1 for digests in found.values()), "members have different states"
    return len(found) == 1


class Load(threading.Thread):
    """Puts one small file after another, each by a client of its own that takes whichever node answers; remembers when
    each was acknowledged, and what was not.
    """

    def __init__(self, cluster: Cluster, source: Path) -> None:
        super().__init__()
        self._cluster = cluster
        self._source = source
        self._ended = threading.Event()
        self.times: list[float] = []
        self.names: list[str] = []

    def run(self) -> None:
        number = 0
        while not self._ended.wait(tiers.scaled(0.2, 0)):
            number += 1
            for name in self._cluster.names:
                done = self._cluster.sftp(name, f"put {self._source} load{number}\n", check=False)
                if done.returncode == 0:
                    self.times.append(time.monotonic())
                    self.names.append(f"load{number}")
                    break

    def end(self) -> float:
        """Stops; the longest time between two acknowledgements."""
        self._ended.set()
        self.join()
        return max((b - a for a, b in zip(self.times, self.times[1:], strict=False)), default=0.0)


@contextmanager
def uploading(cluster: Cluster, folder: Path) -> Iterator[None]:
    """Uploads files during the block. They must succeed at its end, and none that was acknowledged may be lost."""
    content = os.urandom(100)
    received = folder / os.urandom(4).hex()
    received.mkdir()
    source = received.with_suffix(".source")
    source.write_bytes(content)
    load = Load(cluster, source)
    load.start()
    try:
        wait_for("an upload", lambda: load.names)
        yield
        count = len(load.names)
        wait_for("a further upload", lambda: len(load.names) > count)
    finally:
        load.end()
    cluster.settle()
    cluster.sftp(cluster.names[0], f"get load* {received}\nrm load*\n")
    assert {(received / name).read_bytes() for name in load.names} == {content}
