"""A cluster with one member that is 100 ms away from the other two."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack

import asyncssh

from raftmft.cli.common.client import Client
from tests.support.cluster.harness import wait_for
from tests.support.cluster.lines import Lines


def distant_members(cluster, at):
    return [member["name"] for member in cluster.status(at).get("members", ()) if member["is_distant"]]


async def serving_members(cluster, at, count):
    """Opens sessions through one member, and returns the members that serve them."""
    host, port = cluster.node(at)["sftp"].rsplit(":", 1)
    async with AsyncExitStack() as stack:
        for _ in range(count):
            await stack.enter_async_context(
                asyncssh.connect(
                    host,
                    int(port),
                    username="demo",
                    client_keys=[cluster.about["users"][0]["key"]],
                    known_hosts=cluster.about["known_hosts"],
                    config=None,
                    agent_path=None,
                )
            )
        return {one["member"] for one in Client(str(cluster.folder / at), None).get("/api/v1/sessions")["sessions"]}


def test_a_distant_member_gives_up_the_leadership_and_serves_only_as_a_last_resort(clusters):
    cluster = clusters(3, start=False)
    with Lines(cluster) as lines:
        far = cluster.leader()
        near = [name for name in cluster.names if name != far]
        lines.set_round_trip(0.1, far)
        wait_for("a near leader", lambda: cluster.status(near[0]).get("leader") in near)
        wait_for("agreement", lambda: all(distant_members(cluster, at) == [far] for at in cluster.names))
        cluster.settle()
        assert f"{far} is distant" in cluster.run("status", node=near[0], check=False).stdout.decode()
        assert far not in asyncio.run(serving_members(cluster, near[0], 9))

        for name in near:
            cluster.run("member", "drain", name, node=near[0])
        assert far in asyncio.run(serving_members(cluster, near[0], 1))

        lines.set_round_trip(0, far)
        wait_for("its return", lambda: not distant_members(cluster, near[0]))
