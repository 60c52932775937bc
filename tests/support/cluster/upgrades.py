"""A cluster that starts with a released program, and the upgrade of its nodes."""

from __future__ import annotations

import os
import signal

import pytest

from tests.support.cluster.fixtures import timings_of
from tests.support.cluster.harness import Cluster, process_is_alive, wait_for
from tests.support.cluster.released import is_in_history, libraries_of, start_released
from tests.support.cluster.templates import ForkedCluster

ENDS = (signal.SIGTERM, signal.SIGKILL, signal.SIGTERM)


class ReleasedCluster(ForkedCluster):
    """`raftmft dev` of a release starts it. A node that is started again is a fork of the present version."""

    start = Cluster.start

    def start_release(self, commit, nodes):
        self.options = ["--nodes", str(nodes)]
        start_released(self, commit)


def needs_release(commit):
    if not is_in_history(commit):
        return pytest.mark.skip(reason="the git history of the releases is missing")
    return pytest.mark.skipif(not all(folder.is_dir() for folder in libraries_of(commit)),
                              reason="the libraries of the releases are missing")


@pytest.fixture
def old(request, tmp_path):
    cluster = ReleasedCluster(tmp_path / "c", timings_of(request))
    try:
        yield cluster
    finally:
        cluster.destroy()


def restart(cluster, name, end):
    """Ends a node with a signal, and starts the present version in its place."""
    os.kill(pid := cluster.pid(name), end)
    wait_for("its end", lambda: not process_is_alive(pid))
    cluster.restart(name)
    cluster.settle()
