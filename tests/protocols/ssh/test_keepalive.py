"""Keepalives (`session.keepalive_s`): a client that is gone is noticed, and what it uploaded stays. One that is only
slow lives, and so does one that answers nothing and asks for something now and then.
"""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import struct
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import asyncssh
import pytest

from raftmft.protocols.ssh.options import KEEPALIVES_MISSED
from raftmft.protocols.ssh.sftp import packets as p
from tests.support import tiers
from tests.support.worker.channels import channel
from tests.support.worker.fake_node import FakeNode, key_of, random_file, wait_for
from tests.support.worker.raw_client import RawSftp, s

pytestmark = pytest.mark.slow

KEEPALIVE_S = 0.4
BYTES_A_S = 1_300_000
SPEED_UP = 10
MIB = 1 << 20


@pytest.fixture
def hasty(tmp_path_factory: pytest.TempPathFactory) -> Iterator[FakeNode]:
    """A worker that asks often, by a clock that the test advances; in the timing soak by the real one."""
    with FakeNode(tmp_path_factory.mktemp("hasty"), keepalive_s=KEEPALIVE_S, manual_clock=not tiers.IS_TIMED) as node:
        yield node


@pytest.mark.timed
def test_a_client_that_is_stopped_in_an_upload_is_noticed_and_its_partial_kept(hasty: FakeNode, tmp_path: Path) -> None:
    random_file(tmp_path / "source", 60 * MIB)
    client = subprocess.Popen(
        hasty.sftp_command("-l", "80000"), stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, start_new_session=True
    )  # 10 MB/s
    assert client.stdin
    client.stdin.write(f"put {tmp_path}/source stopped\n".encode())
    client.stdin.flush()
    try:
        wait_for("chunks", lambda: len(hasty.ops("chunk.put")) > 2)
        now_s = time.monotonic if tiers.IS_TIMED else lambda: hasty.clock_s
        begun_s = now_s()
        os.killpg(client.pid, signal.SIGSTOP)
        wait_for("the session's end", lambda: hasty.ended or hasty.advance(KEEPALIVE_S / 10))
        took_s = now_s() - begun_s
        assert took_s > KEEPALIVES_MISSED * KEEPALIVE_S
        tiers.assert_within(took_s, (KEEPALIVES_MISSED + 1) * KEEPALIVE_S + 3, "the end of the session")
    finally:
        os.killpg(client.pid, signal.SIGKILL)
        client.wait()
    kept = hasty.partials["anna", key_of("stopped")]
    assert kept.size > MIB and (tmp_path / "source").read_bytes().startswith(hasty.bytes_of(kept))


async def slow_line(node: FakeNode) -> asyncio.Server:
    """A port whose connections get BYTES_A_S from the worker, by its manual clock, and send as fast as they like."""

    async def carry(source: asyncio.StreamReader, sink: asyncio.StreamWriter, bytes_a_s: float) -> None:
        while data := await source.read(1 << 15):
            sink.write(data)
            node.advance(len(data) / bytes_a_s)
            await asyncio.sleep(len(data) / bytes_a_s / SPEED_UP)
        sink.close()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        there = socket.socket()
        there.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 16)
        there.connect(("127.0.0.1", node.port))
        from_worker, to_worker = await asyncio.open_connection(sock=there, limit=1 << 15)
        await asyncio.gather(carry(reader, to_worker, 1 << 40), carry(from_worker, writer, BYTES_A_S))

    return await asyncio.start_server(serve, "127.0.0.1", 0)


def test_a_client_that_reads_slowly_stays_connected(hasty: FakeNode) -> None:
    """With a window of any size megabytes wait for it; meanwhile it is not read, so that its answers are not heard."""

    async def main() -> None:
        fast = await RawSftp.open(hasty)
        await fast.put("slow", bytes(8 * MIB))
        await fast.close()
        line = await slow_line(hasty)
        connection = await asyncssh.connect(
            *line.sockets[0].getsockname(),
            username="anna",
            client_keys=[hasty.key],
            known_hosts=None,
            config=None,
            agent_path=None,
        )
        sftp = await channel(connection, window=1 << 30)
        handle = await sftp.open_file("slow", p.FXF_READ)
        numbers = [sftp.send(p.READ, s(handle), struct.pack(">QI", at, 200_000)) for at in range(0, 8 * MIB, 200_000)]
        for number in numbers[:-1]:
            assert len(await asyncio.wait_for(sftp.answer(number), 60)) == 200_000
        connection.abort()
        line.close()

    asyncio.run(main())


def test_a_client_that_ignores_keepalives_stays_connected_while_it_sends_requests(hasty: FakeNode) -> None:
    """As SSH.NET before 2025."""

    async def main() -> None:
        sftp = await RawSftp.open(hasty)
        asked: list[bool] = []

        def keep_silent(result: bool) -> None:
            sftp.connection._global_request_queue.pop(0)
            asked.append(result)

        async def miss(keepalives: int) -> None:
            for _ in range(keepalives):
                count = len(asked)
                hasty.advance(KEEPALIVE_S)
                await asyncio.to_thread(wait_for, "a keepalive", lambda count=count: len(asked) > count)

        sftp.connection._report_global_response = keep_silent
        for _ in range(3):
            await miss(KEEPALIVES_MISSED)
            assert (await sftp.stat("/")).mode
        await miss(KEEPALIVES_MISSED)
        hasty.advance(KEEPALIVE_S)
        await asyncio.wait_for(sftp.connection.wait_closed(), 60)  # once it says nothing at all

    asyncio.run(main())
