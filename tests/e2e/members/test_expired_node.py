"""A node that was declared dead serves the clients that connect as soon as it is back."""

from __future__ import annotations

import os
import signal
import socket
import subprocess

import pytest

from tests.support.cluster.harness import Cluster, wait_for


def records(cluster: Cluster, kind: str, node: str) -> list[dict]:
    return [record for record in cluster.audit(node=node) if record["kind"] == kind]


def is_listening(address: str) -> bool:
    host, port = address.rsplit(":", 1)
    with socket.socket() as probe:
        return probe.connect_ex((host, int(port))) == 0


@pytest.mark.timings({"node.members.leader.SILENT_FOR_S": 1.0})
@pytest.mark.parametrize("outage", ["pause", pytest.param("kill", marks=pytest.mark.soak)])
def test_logins_succeed_right_after_the_node_returns(cluster: Cluster, outage: str) -> None:
    leader = cluster.leader()
    name = next(name for name in cluster.names if name != leader)
    pid = cluster.pid(name)
    processes = [cluster.sftp_process(name)]  # the leader expires only a member that has sessions
    try:
        wait_for("the first login", lambda: records(cluster, "login", leader))
        os.kill(pid, signal.SIGSTOP)
        wait_for("the expiry of its session", lambda: records(cluster, "session_expired", leader))
        if outage == "kill":
            cluster.kill(name)
            cluster.restart(name)
            wait_for("the SFTP port", lambda: is_listening(cluster.node(name)["sftp"]))
        # These wait in the backlog of the paused node, and reach it before it learns that it has expired.
        clients = [
            subprocess.Popen(
                cluster.sftp_command(name), stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE
            )
            for _ in range(3)
        ]
        processes += clients
        if outage == "pause":
            os.kill(pid, signal.SIGCONT)
        for client in clients:
            _, errors = client.communicate(b"ls\n")
            assert client.returncode == 0, errors
        cluster.wait_ready(name)
        cluster.sftp(name, "ls\n")
        assert not records(cluster, "login_refused", name)
    finally:
        if cluster.pid_or(name) == pid:
            os.kill(pid, signal.SIGCONT)
        for process in processes:
            process.kill()
            process.wait()
