"""Pipelined requests of one session in a real cluster, also while it loses its leader and its quorum."""

from __future__ import annotations

import asyncio
import itertools
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import asyncssh
import pytest

from raftmft.drill.linearizable import NEVER, RegisterOperation, violation
from raftmft.protocols.ssh.sftp import packets as p
from tests.support.cluster.templates import ForkedCluster
from tests.support.session_model.pipelined import opening, pipelined, writing
from tests.support.worker.raw_client import RawSftp, Status, s

pytestmark = pytest.mark.contract("uploads")

NAMES = [f"file{number}" for number in range(12)]


@asynccontextmanager
async def session(cluster: ForkedCluster, node: str) -> AsyncIterator[RawSftp]:
    cluster.pin(node)
    host, port = cluster.node(node)["sftp"].rsplit(":", 1)
    async with asyncssh.connect(
        host,
        int(port),
        known_hosts=cluster.about["known_hosts"],
        username="demo",
        config=[],
        agent_path=None,
        client_keys=[cluster.about["users"][0]["key"]],
    ) as connection:
        yield await RawSftp.open(None, connection)


def is_unavailable(status: Status) -> bool:
    return "no quorum" in status.text or "outcome unknown" in status.text


class Registers:
    """Files whose size is their value. One session overwrites all of them at once, while another one reads them."""

    def __init__(self) -> None:
        self.history: list[RegisterOperation] = []
        self.sent: list[tuple[str, int]] = []
        self.acknowledged: set[tuple[str, int]] = set()
        self._values = itertools.count(1)

    async def write(self, sftp: RawSftp, before_closing=lambda: None) -> bool:
        """Returns whether all files were published. Every fourth one has a gap, so it is an ordinary upload."""
        handles = await pipelined(sftp, map(opening, NAMES))
        if any(isinstance(handle, Status) for handle in handles):
            return False
        sizes = [next(self._values) + 70_000 * (key % 4 == 1) for key in range(len(NAMES))]
        await pipelined(
            sftp,
            [
                writing(handle, 0, bytes(size)) if size % 4 else writing(handle, size - 1, b"x")
                for handle, size in zip(handles, sizes, strict=True)
            ],
        )
        before_closing()
        called = time.monotonic()
        errors = await pipelined(sftp, [(p.CLOSE, s(handle)) for handle in handles])
        for key, (size, error) in enumerate(zip(sizes, errors, strict=True)):
            self.history.append(RegisterOperation(key, True, size, called, NEVER if error else time.monotonic()))
            self.sent.append((f"/{NAMES[key]}", size))
            if not error:
                self.acknowledged.add(self.sent[-1])
        return not any(errors)

    async def read(self, sftp: RawSftp) -> None:
        while True:
            called = time.monotonic()
            for key, result in enumerate(await pipelined(sftp, [(p.LSTAT, s(name)) for name in NAMES])):
                if isinstance(result, Status):
                    assert is_unavailable(result), result
                else:
                    self.history.append(RegisterOperation(key, False, result.size, called, time.monotonic()))


@pytest.mark.timings({"node.members.quorum.WITHOUT_QUORUM_S": 60.0})
def test_overlapping_uploads_are_linearizable_and_ordered_when_the_leader_dies(cluster: ForkedCluster) -> None:
    leader = cluster.leader()
    registers = Registers()
    one, other = (name for name in cluster.names if name != leader)

    async def main() -> None:
        async with asyncio.timeout(180), session(cluster, one) as writer, session(cluster, other) as reader:
            assert await registers.write(writer)
            async with asyncio.TaskGroup() as tasks:
                reading = tasks.create_task(registers.read(reader))
                await registers.write(writer)
                await registers.write(writer, lambda: tasks.create_task(asyncio.to_thread(cluster.kill, leader)))
                while leader in cluster.running():
                    await registers.write(writer)
                while not await registers.write(writer):
                    pass
                reading.cancel()
            published = [
                (record["path"], record["size"])
                for record in cluster.audit("--kind", "publish", "--limit", "10000", node=one)
            ]
            assert [version for version in published if version in registers.acknowledged] == [
                version for version in registers.sent if version in registers.acknowledged
            ]

            cluster.kill(other)
            errors = await pipelined(writer, [(kind, s(name)) for name in NAMES for kind in (p.REMOVE, p.STAT)])
            assert all(map(is_unavailable, errors))
            assert "not attempted" in errors[-1].text, "each request has waited for its own timeout"

    asyncio.run(main())
    assert violation(registers.history) is None
