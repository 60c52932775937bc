"""Clusters for tests: each is a private copy of a stopped template cluster, and its nodes are forks
(tests/support/suite/forked.py).

Nothing that a test does to its copy reaches another test. Sessions are *pinned*: the node that a client connects to
serves the session itself, unless `pin` or `unpin` says otherwise.
"""

from __future__ import annotations

import itertools
import shutil
import subprocess
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from unittest.mock import patch

from raftmft.cli.server.dev import PORTS_PER_NODE, DevCluster
from raftmft.core.levels import LEVELS
from tests.support.cluster import injection
from tests.support.cluster.harness import RAFTMFT, Cluster
from tests.support.cluster.injection import Timings
from tests.support.suite import forked, ports


class ForkedCluster(Cluster):
    """A dev cluster that exists below `folder`, run without the `raftmft dev` process."""

    def __init__(self, folder: Path, timings: Timings) -> None:
        super().__init__(folder)
        self.timings = dict(timings)
        """For the nodes that are started from now on."""
        self.prelude = ""
        """Python code that those nodes run first."""

    def start(self) -> ForkedCluster:
        """Starts the nodes, and returns when the cluster has settled."""
        dev = DevCluster(self.folder, poll_s=0.15)  # an election takes longer than that
        dev.prepare(0, 0, 0)  # only reads the plan
        self._starting = [self.start_node(name) for name in dev._plan["nodes"]]
        dev.announce(self)
        self.read_about()
        del self.about["pid"]  # of this process
        self.settle()
        return self

    @property
    def wanted(self) -> bool:
        """`DevCluster.announce` asks this while it waits, to learn whether to give up."""
        for process in self._starting:
            assert process.poll() is None, Path(f"{process.args[-1]}.log").read_text()[-3000:]
        return False

    def start_node(self, name: str, *options: str, **popen_options) -> subprocess.Popen[bytes]:
        data_dir = self.folder / name
        with open(self.folder / f"{name}.log", "ab") as log:
            process = forked.popen(
                [*RAFTMFT, "node", *options, "--data-dir", data_dir],
                prelude=self.prelude + injection.prelude(data_dir, self.timings),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
                **popen_options,
            )
        self.restarted.append(process)
        return process

    def pin(self, name: str, to: str | None = None) -> None:
        """New sessions through this node are served by the member `to`, which is the node itself by default."""
        injection.pin(self.folder / name, to or name)

    def suit_old_rclone(self) -> None:
        """See injection.use_x25519."""
        for name in self.names:
            injection.use_x25519(self.folder / name)

    def unpin(self) -> None:
        """New sessions go to the member that has the fewest, whatever its CPU use."""
        for name in self.names:
            injection.pin(self.folder / name, injection.UNPINNED)


@dataclass
class _Template:
    folder: Path
    shape: tuple[int, int, int]
    copy: Cluster | None = None
    """The one that has the template's ports now."""


class Templates:
    """The templates of one test process. One is made when it is first needed, below a folder from `new_folder`."""

    def __init__(self, new_folder: Callable[[], Path]) -> None:
        self._new_folder = new_folder
        self._all: list[_Template] = []

    def copy(self, folder: Path, nodes: int, workers: int, replicas: int, timings: Timings) -> ForkedCluster:
        """A cluster that has not started yet. It is at the newest feature level, and has the user `demo`."""
        shape = (nodes, workers, replicas)
        template = next((one for one in self._all if one.shape == shape and one.copy is None), None)
        if template is None:
            template = self._make(shape)
            self._all.append(template)
        shutil.copytree(template.folder, folder, ignore=shutil.ignore_patterns("n?.log"))
        template.copy = cluster = ForkedCluster(folder, timings)
        return cluster

    def release(self, cluster: Cluster) -> None:
        """Kills the nodes of a copy, so that the next copy can use its ports."""
        cluster.destroy()
        next(one for one in self._all if one.copy is cluster).copy = None

    def _make(self, shape: tuple[int, int, int]) -> _Template:
        folder = self._new_folder() / "c"
        own = list(itertools.islice(ports.claim(), PORTS_PER_NODE * shape[0]))
        assert len(own) == PORTS_PER_NODE * shape[0], "no reserved ports are left for another template (ports.py)"
        with patch("raftmft.cli.server.dev.reserve_ports", return_value=own):  # it would reject ports in TIME_WAIT
            DevCluster(folder).prepare(*shape)
        cluster = ForkedCluster(folder, {})
        try:
            assert cluster.start().status()["feature_level"] == LEVELS[-1].number
        finally:
            cluster.stop()
        return _Template(folder, shape)
