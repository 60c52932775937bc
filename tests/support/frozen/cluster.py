"""Unpacks the frozen cluster of 0.3.0, whose three members were killed one after another. README.md describes it."""

from __future__ import annotations

import json
import socket
from collections.abc import Iterator
from contextlib import contextmanager, suppress

import pytest

from raftmft.cli.server.dev import is_free
from tests.support.cluster.harness import wait_for
from tests.support.cluster.hosts import Host, Hosts
from tests.support.frozen import FROZEN
from tests.support.frozen.reading import Node, unpack

CONTENTS = json.loads((FROZEN / "cluster/0.3.0.json").read_text())
NAMES = ("n1", "n2", "n3")
"""From the longest log to the shortest. n1 was the leader, and any two members have all acknowledged files."""
GATEWAY_PORT = 9340
"""The address at which the frozen node of gateway/ dials its gateway."""
PORTS = range(9310, GATEWAY_PORT + 1)
LONGEST_TEST_S = 600


class FrozenCluster:
    """The members are stopped. `hosts.start(*cluster.members)` starts them with the current program."""

    def __init__(self, hosts: Hosts) -> None:
        unpack(FROZEN / "cluster/0.3.0.tar.xz", hosts.folder)
        self.hosts = hosts
        self.members = [Host(name, hosts.folder / name) for name in NAMES]

    def node(self, member: Host) -> Node:
        return Node(self.hosts, member, CONTENTS["host_key"])

    def acknowledged_files(self, member: Host) -> dict[str, dict]:
        """Reads all files through a member. They must equal `CONTENTS["files"]`."""
        node = self.node(member)
        files = {user: node.files(user) for user in CONTENTS["files"]}
        uncertain = CONTENTS["unacknowledged"]
        files[uncertain["user"]].pop(uncertain["path"], None)
        return files


@contextmanager
def frozen_ports(hosts: Hosts) -> Iterator[None]:
    """Gives one test at a time the ports that are stored in frozen data, where a test cannot change them."""
    with socket.socket(socket.AF_UNIX) as lock:
        wait_for("the end of another test with the frozen ports", lambda: _claim(lock), LONGEST_TEST_S)
        wait_for("the frozen ports", lambda: all(is_free(port, allows_time_wait=True) for port in PORTS))
        try:
            yield
        finally:
            hosts.destroy()


@pytest.fixture
def frozen_cluster(hosts: Hosts) -> Iterator[FrozenCluster]:
    with frozen_ports(hosts):
        yield FrozenCluster(hosts)


def _claim(lock: socket.socket) -> bool:
    """Binds an abstract address, which the kernel releases even if this process is killed."""
    with suppress(OSError):
        lock.bind("\0raftmft-frozen-cluster")
        return True
    return False
