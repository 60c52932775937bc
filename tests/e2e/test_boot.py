"""A host that boots alone: its start ends without a majority, its clients hear why, and it serves once others run."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import time
from pathlib import Path

import pytest

from raftmft.node.host.systemd import READY_WITHIN_S, STOP_EXTRA_S
from tests.e2e.harness import RAFTMFT, Cluster, process_is_alive, wait_for


def answer_of(address: str) -> bytes:
    """What an SSH client is told before the connection ends."""
    host, port = address.rsplit(":", 1)
    told = b""
    with socket.create_connection((host, int(port)), 10) as client:
        client.sendall(b"SSH-2.0-client\r\n")
        while part := client.recv(4096):
            told += part
    return told


@pytest.mark.slow
def test_a_host_that_boots_alone(cluster: Cluster, tmp_path: Path) -> None:
    one, *others = cluster.names
    cluster.kill(*cluster.names)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd, open(tmp_path / "log", "wb") as log:
        systemd.bind(str(tmp_path / "notify"))
        systemd.settimeout(READY_WITHIN_S + 30)
        begun = time.monotonic()
        node = subprocess.Popen(
            [*RAFTMFT, "node", "--data-dir", cluster.node(one)["data_dir"], "--drain-timeout", "300"], stderr=log,
            env={**os.environ, "NOTIFY_SOCKET": str(tmp_path / "notify")})
        cluster.restarted.append(node)
        try:
            assert systemd.recv(1000) == b"READY=1\nSTATUS=Waiting for a majority of the members"
            assert time.monotonic() - begun >= READY_WITHIN_S, "an election is waited for"
            assert b"no quorum" in answer_of(cluster.node(one)["sftp"])

            cluster.restart(*others)
            assert systemd.recv(1000) == b"READY=1\nSTATUS=Serving"
            cluster.sftp(one, "ls\n")

            os.kill(node.pid, signal.SIGTERM)
            assert systemd.recv(1000) == f"STOPPING=1\nEXTEND_TIMEOUT_USEC={300 + STOP_EXTRA_S:.0f}000000".encode()
            wait_for("its end", lambda: not process_is_alive(node.pid), 30)
            assert node.wait() == 0
        finally:
            node.kill()  # later tests are not to meet a node that drains for minutes
            node.wait()
