"""Exclusive create is a lock: through whatever node it is asked for, one session gets the name.

The last test kills a node.
"""

from __future__ import annotations

import asyncio
import subprocess
import sys
import time
from contextlib import AsyncExitStack, ExitStack
from pathlib import Path

import pytest

from raftmft.protocols.ssh.sftp import packets as p
from tests.support import tiers
from tests.support.clients.mounts import NO_CACHE, mounted, needs_fuse, needs_sshfs
from tests.support.clients.scenarios import doors, judge
from tests.support.clients.sessions import connect
from tests.support.cluster.fixtures import Clusters
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.worker.raw_client import RawSftp, Status

LOCK = p.FXF_WRITE | p.FXF_CREAT | p.FXF_EXCL
FREE_LIMIT_S = 15.0
"""Within which the name of a dead holder must be free."""
HANG_LIMIT_S = 120.0
ROUNDS = tiers.scaled(6, 12)

COUNTER = """
import os, time
for _ in range(int(os.environ["ROUNDS"])):
    while True:
        try:
            lock = os.open("count.lock", os.O_CREAT | os.O_EXCL | os.O_WRONLY)
            break
        except OSError:  # sshfs has one word for all that a server refuses
            time.sleep(0.01)
    with open("count") as count:
        present = int(count.read())
    os.write(lock, b"%d" % (present + 1))
    os.close(lock)
    os.rename("count.lock", "count")
"""


@pytest.fixture(scope="module")
def cluster(module_clusters: Clusters) -> Cluster:
    return module_clusters(3)


async def grab(sftp: RawSftp, name: str) -> bytes | None:
    """The handle, if this session gets the name."""
    try:
        return await sftp.open_file(name, LOCK)
    except Status as refusal:
        assert (refusal.code, refusal.text) == (4, "Failure"), "as OpenSSH's server says it"
        return None


def test_exactly_one_of_eight_concurrent_exclusive_creates_succeeds(cluster: Cluster) -> None:

    async def run() -> None:
        async with AsyncExitStack() as stack:
            sessions = []
            for name in (cluster.names * 3)[:8]:
                sessions.append(await connect(cluster, name))
                stack.push_async_callback(sessions[-1].close)
            for number in range(5):
                got = await asyncio.gather(*(grab(sftp, f"lock{number}") for sftp in sessions))
                ((winner, handle),) = [pair for pair in zip(sessions, got, strict=True) if pair[1] is not None]
                await winner.close_handle(handle)
                assert [await grab(sftp, f"lock{number}") for sftp in sessions] == [None] * 8, "it exists"
                await sessions[number].remove(f"lock{number}")

    asyncio.run(run())


@needs_sshfs
@needs_fuse
def test_no_update_is_lost_between_two_mounts(cluster: Cluster, tmp_path: Path) -> None:
    """As git changes a file: create a lock exclusively, write the new content to it, rename it over the old one."""
    first, second, _ = doors(cluster, tmp_path)
    judge.make(first, "/counted")
    with ExitStack() as stack:
        points = [
            stack.enter_context(mounted(door, "/counted", tmp_path / name, *NO_CACHE))
            for door, name in ((first, "one"), (second, "two"))
        ]
        (points[0] / "count").write_text("0")
        wait_for("the file at the other node", lambda: (points[1] / "count").exists())
        programs = [
            subprocess.Popen([sys.executable, "-c", COUNTER], cwd=point, env={"ROUNDS": str(ROUNDS)})
            for point in points * 2
        ]
        for program in programs:
            stack.callback(program.kill)  # one that never gets the lock would try for ever, and keep its mount
        assert [program.wait(HANG_LIMIT_S) for program in programs] == [0] * 4
        assert int((points[0] / "count").read_text()) == int((points[1] / "count").read_text()) == 4 * ROUNDS


@pytest.mark.timed
@pytest.mark.parametrize("end", ["connection", "node"])
def test_an_exclusively_opened_name_is_released_when_its_session_is_lost(cluster: Cluster, end: str) -> None:

    async def run() -> None:
        holder = await connect(cluster, "n1")
        other = await connect(cluster, "n2")
        assert await grab(holder, f"held-{end}")
        if end == "node":
            cluster.kill("n1")
        holder.connection.abort()
        began = time.monotonic()
        while True:
            try:
                if await grab(other, f"held-{end}"):
                    break
            except AssertionError:  # no quorum, while a leader is found
                pass
            assert time.monotonic() < began + HANG_LIMIT_S, "the name stays taken"
            await asyncio.sleep(0.05)
        tiers.assert_within(time.monotonic() - began, FREE_LIMIT_S, "freeing the name")
        await other.close()

    asyncio.run(run())
