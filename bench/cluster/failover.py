"""Measures how long writes pause when the leader is killed.

The benchmark starts a three-node cluster with default settings. An SFTP session on each follower creates directories in
a loop, and the leader is killed with SIGKILL. The pause is the longest gap between two acknowledged writes of one
session. It includes failure detection, the election, and the retry of the write that was in progress. The killed node
is then restarted, and the next round begins when it is ready.

The exit code is 1 if any pause exceeds 3 seconds.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import shutil
import statistics
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

import asyncssh

from tests.support.cluster.harness import Cluster

MAX_TRIES = 6
READY_TRIES = 3
WATCH_S = 20.0
"""How long a round waits for a write to succeed."""


class Writer:
    """One session on `member`, with the times at which its writes were acknowledged."""

    def __init__(self, member: str, connection: asyncssh.SSHClientConnection, sftp: asyncssh.SFTPClient) -> None:
        self.member = member
        self.connection = connection
        self._sftp = sftp
        self.times: list[float] = []
        self.failures: list[str] = []

    async def run(self, prefix: str) -> None:
        """Creates directories until cancelled. A refused write is recorded and not retried."""
        number = 0
        while True:
            number += 1
            try:
                await self._sftp.mkdir(f"{prefix}-{number}")
            except asyncssh.SFTPConnectionLost:
                raise
            except asyncssh.SFTPError as error:
                self.failures.append(error.reason)
            else:
                self.times.append(time.monotonic())

    def pause_s(self, killed: float) -> float | None:
        """Returns the longest gap that ended after the kill, or None if no write has succeeded since."""
        pairs = zip(self.times, self.times[1:], strict=False)
        return max((b - a for a, b in pairs if b > killed), default=None)


async def connect(cluster: Cluster, through: str) -> asyncssh.SSHClientConnection:
    """Opens a connection through the given node."""
    host, port = cluster.node(through)["sftp"].rsplit(":", 1)
    user = cluster.about["users"][0]
    return await asyncssh.connect(
        host,
        int(port),
        username=user["name"],
        client_keys=[user["key"]],
        known_hosts=cluster.about["known_hosts"],
        config=None,
        agent_path=None,
    )


async def writers_beside(cluster: Cluster, leader: str) -> list[Writer]:
    """Returns a writer on each follower. Routing decides which node serves a session, so several are opened."""
    wanted = [name for name in cluster.names if name != leader]
    found: dict[str, Writer] = {}
    connections: list[asyncssh.SSHClientConnection] = []
    for _ in range(MAX_TRIES):
        fresh = await asyncio.gather(*(connect(cluster, name) for name in wanted * 2))
        connections += fresh
        listed = await asyncio.to_thread(cluster.run, "sessions", "list", "-o", "json", node=wanted[0])
        members = {str(s["address"]).rpartition(":")[2]: s["member"] for s in json.loads(listed.stdout)}
        for connection in fresh:
            member = members.get(str(connection.get_extra_info("sockname")[1]))
            if member in wanted and member not in found:
                found[member] = Writer(member, connection, await connection.start_sftp_client())
        if len(found) == len(wanted):
            break
    taken = [writer.connection for writer in found.values()]
    for connection in connections:
        if connection not in taken:
            connection.close()
    if not found:
        raise SystemExit(f"no session was routed to {wanted} in {MAX_TRIES} tries")
    return list(found.values())


async def one_round(cluster: Cluster, number: int) -> dict[str, Any]:
    """Kills the leader once and returns how long each session's writes paused."""
    leader = await asyncio.to_thread(cluster.leader)
    writers = await writers_beside(cluster, leader)
    tasks = [asyncio.create_task(writer.run(f"r{number}-{writer.member}")) for writer in writers]
    try:
        await until(lambda: all(len(writer.times) > 20 for writer in writers), tasks)
        killed = time.monotonic()
        await asyncio.to_thread(cluster.kill, leader)
        await until(lambda: all(writer.times[-1] > killed + 0.5 for writer in writers), tasks)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        for writer in writers:
            writer.connection.close()
    cluster.restart(leader)
    await ready_again(cluster, leader)
    pauses = [writer.pause_s(killed) for writer in writers]
    return {
        "killed": leader,
        "pauses_s": [round(pause, 3) for pause in pauses if pause is not None],
        "refused": [text for writer in writers for text in writer.failures],
    }


async def ready_again(cluster: Cluster, name: str) -> None:
    """Waits until the node is ready. The wait is repeated, because a busy machine may need more than 60 s."""
    for _ in range(READY_TRIES):
        done = await asyncio.to_thread(
            cluster.run, "status", "--wait", "ready", "--timeout", "60", node=name, check=False
        )
        if done.returncode == 0:
            return
    raise SystemExit(f"{name} did not come back: {done.stderr.decode().strip()}")


async def until(condition: Any, tasks: list[asyncio.Task[None]]) -> None:
    """Waits up to WATCH_S for the condition, and raises the error of any writer that fails meanwhile."""
    deadline = time.monotonic() + WATCH_S
    while not condition():
        for task in tasks:
            if task.done():
                task.result()
        if time.monotonic() > deadline:
            raise SystemExit(f"no write succeeded within {WATCH_S:g} s")
        await asyncio.sleep(0.01)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--kills", type=int, default=20, help="how often the leader is killed")
    parser.add_argument(
        "--dir", default=None, help="directory for the data, on a real disk (default: the temporary directory)"
    )


def run(options: argparse.Namespace) -> None:
    folder = Path(tempfile.mkdtemp(prefix="raftmft-failover-", dir=options.dir))
    cluster = Cluster(folder / "dev")
    rounds: list[dict[str, Any]] = []
    try:
        cluster.start()
        print(f"{'kill':>4}  {'leader':8}{'pause of each session, s':26}{'load':>6}", file=sys.stderr)
        for number in range(options.kills):
            done = asyncio.run(one_round(cluster, number))
            rounds.append(done)
            load = Path("/proc/loadavg").read_text().split()[0]
            text = " ".join(f"{pause:.2f}" for pause in done["pauses_s"])
            print(f"{number + 1:>4}  {done['killed']:8}{text:26}{load:>6}", file=sys.stderr)
    finally:
        cluster.stop()
        shutil.rmtree(folder, ignore_errors=True)
    pauses = sorted(max(done["pauses_s"]) for done in rounds)
    result = {"kills": len(pauses), "p50_s": statistics.median(pauses), "max_s": pauses[-1]}
    print(f"the longest pause of each kill: p50 {result['p50_s']:.2f} s, max {result['max_s']:.2f} s", file=sys.stderr)
    print(json.dumps({**result, "rounds": rounds}))
    if result["max_s"] > 3:
        raise SystemExit(1)
