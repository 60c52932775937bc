"""Promise 3 of docs/contract.md: what an interrupted upload leaves and who may go on with it, where nodes are killed
and stopped.
"""

from __future__ import annotations

import asyncio
import os
import signal
from contextlib import suppress

import asyncssh
import pytest

from raftmft.protocols.ssh.sftp import packets as p
from tests.support.clients.sessions import connect
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.cluster.injection import FAST_REPAIR
from tests.support.worker.raw_client import PUT, RESUME, RawSftp, Status, s

pytestmark = [pytest.mark.timings(FAST_REPAIR), pytest.mark.contract(3)]
MIB = 1 << 20
LOST = (asyncssh.Error, asyncio.IncompleteReadError, OSError)


def address_of(sftp: RawSftp) -> str:
    """The client's, as the cluster tells it."""
    host, port = sftp.connection.get_extra_info("sockname")[:2]
    return f"{host}:{port}"


async def content(cluster: Cluster, node: str, name: str) -> bytes:
    """A file, through a node."""
    sftp = await connect(cluster, node)
    data = await sftp.read_all(name)
    await sftp.close()
    return data


def test_checkpointed_bytes_survive_a_killed_node(cluster: Cluster) -> None:
    """To the byte; of a published file that is written anew nothing is there but the old version."""
    data = os.urandom(5 * MIB + 777)

    async def run() -> None:
        victim, one, two = cluster.names
        sftp = await connect(cluster, victim)
        await sftp.put("anew", b"old version")
        for name in ("anew", "begun"):
            handle = await sftp.open_file(name, PUT)
            await sftp.write(handle, 0, data[: 3 * MIB + 99])
            await sftp.checkpoint(name)
        cluster.kill(victim)  # at once: before a checkpoint comes by itself
        sftp.connection.abort()
        other = await connect(cluster, one)
        assert (await other.stat("begun")).size == 3 * MIB + 99
        assert (await other.stat("anew")).size == 11
        handle = await other.open_file("begun", RESUME | p.FXF_APPEND)
        await other.write(handle, 3 * MIB + 99, data[3 * MIB + 99 :])
        await other.close_handle(handle)
        assert await content(cluster, two, "begun") == data
        assert await content(cluster, two, "anew") == b"old version"
        await other.rename("anew", "renamed")
        with pytest.raises(Status, match="2:"):
            await other.stat("anew")  # a partial would stay, and show now
        await other.close()

    asyncio.run(run())


@pytest.mark.parametrize("until_expired", [False, pytest.param(True, marks=pytest.mark.soak)])
def test_a_paused_session_cannot_publish_an_upload_that_another_has_resumed(
    cluster: Cluster, until_expired: bool
) -> None:
    """The node that serves the old session stands still while another goes on with the upload, for a moment, or for so
    long that it is held for dead. Its worker lives and goes on to take WRITEs.
    """
    data = os.urandom(4 * MIB)
    late = os.urandom(4 * MIB)
    name = "paused"
    member, survivor, _ = cluster.names

    def has_expired(address: str) -> bool:
        return any(r["address"] == address for r in cluster.audit("--kind", "session_expired", node=survivor))

    async def run() -> None:
        old = await connect(cluster, member)
        other = await connect(cluster, survivor)
        address = address_of(old)
        handle = await old.open_file(name, PUT)
        await old.write(handle, 0, data[: 2 * MIB])
        await old.checkpoint(name)
        pid = cluster.pid(member)
        os.kill(pid, signal.SIGSTOP)
        try:
            numbers = [
                old.send_write(handle, at, late[at : min(at + p.MAX_DATA, 4 * MIB)])
                for at in range(2 * MIB, 4 * MIB, p.MAX_DATA)
            ]
            closing = old.send(p.CLOSE, s(handle))
            taken = await goes_on(other, name)
            await other.write(taken, 2 * MIB, data[2 * MIB :])
            await other.close_handle(taken)
            if until_expired:
                await asyncio.to_thread(wait_for, "the expiry of the old session", lambda: has_expired(address))
        finally:
            os.kill(pid, signal.SIGCONT)
        try:
            async with asyncio.timeout(60):
                for number in numbers:
                    with suppress(Status):
                        await old.answer(number)
                with pytest.raises(Status):
                    await old.answer(closing)
        except LOST:
            # On a slow machine the takeover alone may last that long.
            assert has_expired(address), "a session that was never held for dead was cut off"
        for sftp in (old, other):
            sftp.connection.abort()
        cluster.settle(copies=False)
        for node in cluster.names:
            assert await content(cluster, node, name) == data

    asyncio.run(run())


async def goes_on(sftp: RawSftp, name: str) -> bytes:
    """Takes the upload over; a new leader may have to be found first."""
    async with asyncio.timeout(60):
        while True:
            try:
                return await sftp.open_file(name, RESUME)
            except Status as refusal:
                assert "no quorum" in refusal.text, refusal
