"""A host that boots alone: its start ends without a majority, its clients hear why, and it serves once others run."""

from __future__ import annotations

import os
import signal
import socket
import time
from pathlib import Path

import pytest

from raftmft.cli.common.exit_codes import NO_QUORUM
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.systemd import READY_WITHIN_S, STOP_EXTRA_S
from tests.support import tiers
from tests.support.cluster.harness import wait_for
from tests.support.cluster.templates import ForkedCluster

READY_WITHIN = "node.host.systemd.READY_WITHIN_S"
HEARTBEAT = b"WATCHDOG=1"


def next_state(systemd: socket.socket) -> bytes:
    """Returns the next message that is not a heartbeat."""
    while (message := systemd.recv(1000)) == HEARTBEAT:
        pass
    return message


def answer_of(address: str) -> bytes:
    """What an SSH client is told before the connection ends."""
    host, port = address.rsplit(":", 1)
    told = b""
    with socket.create_connection((host, int(port)), 60) as client:
        client.sendall(b"SSH-2.0-client\r\n")
        while part := client.recv(4096):
            told += part
    return told


@pytest.mark.timed
@pytest.mark.timings({READY_WITHIN: 1.0, "node.listener.client_listener.PATIENCE_S": 0.5})
def test_a_node_without_a_quorum_notifies_systemd_and_serves_once_the_quorum_returns(
    cluster: ForkedCluster, tmp_path: Path
) -> None:
    one, *others = cluster.names
    cluster.kill(*cluster.names)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(str(tmp_path / "notify"))
        systemd.settimeout(90)
        begun = time.monotonic()
        node = cluster.start_node(
            one,
            "--drain-timeout",
            "300",
            env={**os.environ, "NOTIFY_SOCKET": str(tmp_path / "notify"), "WATCHDOG_USEC": "2000000"},
        )
        assert next_state(systemd) == b"READY=1\nSTATUS=Waiting for a majority of the members"
        assert systemd.recv(1000) == HEARTBEAT, "a node without a quorum is not hung"
        took_s = time.monotonic() - begun
        assert took_s >= cluster.timings.get(READY_WITHIN, READY_WITHIN_S), "an election is waited for"
        tiers.assert_within(took_s, READY_WITHIN_S + 30, "a start without a majority")
        assert b"no quorum" in answer_of(cluster.node(one)["sftp"])

        cluster.restart(*others)
        assert next_state(systemd) == b"READY=1\nSTATUS=Serving"
        cluster.sftp(one, "ls\n")

        os.kill(node.pid, signal.SIGTERM)
        assert next_state(systemd) == f"STOPPING=1\nEXTEND_TIMEOUT_USEC={300 + STOP_EXTRA_S:.0f}000000".encode()
        assert node.wait(60) == 0


@pytest.mark.timings({"node.listener.ports.AWAIT_WORKER_S": 3600.0})
def test_clients_are_refused_until_a_worker_runs(cluster: ForkedCluster) -> None:
    one, *others = cluster.names
    cluster.kill(*cluster.names)
    DataDir(cluster.folder / one).cluster_key.unlink()  # workers start only once another member has supplied it
    cluster.restart(one)
    wait_for("the admin port", lambda: cluster.run("status", check=False, node=one).returncode == NO_QUORUM)
    with pytest.raises(ConnectionRefusedError):
        answer_of(cluster.node(one)["sftp"])
    cluster.restart(*others)
    cluster.wait_ready(one)
    cluster.sftp(one, "ls\n")
