"""Routing by measured load. Forked nodes route only by session counts, so these nodes are started as users do."""

from contextlib import ExitStack

import pytest

from bench.common import servers
from bench.common.sftp import MIB, write_new
from raftmft.cli.common.client import Client
from tests.support.cluster.harness import wait_for


@pytest.mark.soak
def test_new_sessions_avoid_a_saturated_member(tmp_path):
    def new_session(number):
        """Returns a logged-in client, and the member that serves it."""
        client = stack.enter_context(cluster.sftp_process(cluster.names[number % 3]))
        marker = tmp_path / str(number)
        stack.callback(client.kill)
        send(client, f"@lmkdir {marker}\n")
        wait_for("the login", marker.exists)
        newest = Client(cluster.node("n1")["data_dir"], None).get("/api/v1/sessions?sort=-id&limit=1")
        return client, newest["sessions"][0]["member"]

    def send(client, commands):
        client.stdin.write(commands.encode())
        client.stdin.flush()

    def is_known_as_saturated():
        return all(
            member["score"] > 16
            for name in cluster.names
            for member in cluster.status(name)["members"]
            if member["name"] == "n2"
        )

    with ExitStack() as stack:
        cluster = stack.enter_context(servers.dev_cluster(tmp_path / "c", 3, workers=1))
        write_new(tmp_path / "large", 32 * MIB)
        cluster.sftp("n1", f"put {tmp_path}/large large\n")
        for client, member in [new_session(number) for number in range(12)]:
            if member == "n2":
                send(client, "-@get large /dev/null\n" * 2000)
        wait_for("the busy member's score", is_known_as_saturated)
        chosen = [new_session(number)[1] for number in range(12, 22)]
    assert chosen.count("n2") <= 1, chosen
