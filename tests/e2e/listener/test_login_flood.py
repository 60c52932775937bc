"""A legitimate client can log in despite hundreds of half-open connections and a shortage of file descriptors."""

from __future__ import annotations

import asyncio
import os
import resource
import socket
import subprocess
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import asyncssh
import pytest

from tests.support import tiers
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.cluster.memory import processes

BESIEGERS = 300
LIMIT_S = 6
LOGIN_WITHIN_S = 2.0
TRIES = 3 if tiers.IS_TIMED else 1
"""Of which one must be as quick: the besiegers take the processor when they begin. None may fail."""
BANNER = b"SSH-2.0-besieger\r\n"


def log_in_s(cluster: Cluster) -> float:
    """How long OpenSSH's sftp takes to log in and leave."""
    took = []
    for _ in range(TRIES):
        begun = time.monotonic()
        cluster.sftp("n1", "pwd\n")
        took.append(time.monotonic() - begun)
        if took[-1] < LOGIN_WITHIN_S:
            break
    return min(took)


class Stalls(asyncssh.SSHClient):
    """Exchanges keys, asks how it may log in, sends half a packet, and says nothing more."""

    def connection_made(self, conn: Any) -> None:
        self.connection = conn

    async def password_auth_requested(self) -> str | None:
        self.connection._transport.write(b"half")
        await asyncio.Event().wait()
        return None


async def besiege(port: int, address: str, number: int) -> None:
    """One connection, stalled somewhere on its way; returns when the server ends it."""
    try:
        if number % 4 == 0:
            await asyncssh.connect(
                "127.0.0.1",
                port,
                local_addr=(address, 0),
                username="demo",
                client_keys=None,
                known_hosts=None,
                config=None,
                agent_path=None,
                client_factory=Stalls,
                login_timeout=0,
            )
            raise AssertionError("it was let in")
        reader, writer = await asyncio.open_connection("127.0.0.1", port, local_addr=(address, 0))
        try:
            if number % 4 > 1:
                writer.write(BANNER)
            if number % 4 > 2:
                writer.write((100).to_bytes(4) + b"\x05\x14")  # half a KEXINIT
            while await reader.read(65536):
                pass
        finally:
            writer.close()
    except OSError, EOFError, asyncssh.Error:
        pass


@asynccontextmanager
async def besieged(cluster: Cluster, addresses: list[str]) -> AsyncIterator[list[asyncio.Task[None]]]:
    """BESIEGERS connections from these addresses, begun at once."""
    port = int(cluster.node("n1")["sftp"].rsplit(":", 1)[1])
    tasks = [asyncio.create_task(besiege(port, addresses[n % len(addresses)], n)) for n in range(BESIEGERS)]
    try:
        yield tasks
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


@pytest.mark.timed
@pytest.mark.parametrize(
    "addresses",
    [
        pytest.param(["127.0.0.2"], id="one address", marks=pytest.mark.soak),
        pytest.param([f"127.0.{1 + n // 250}.{1 + n % 250}" for n in range(300)], id="300 addresses"),
    ],
)
def test_300_unauthenticated_connections_block_no_login_and_time_out(lone: Cluster, addresses: list[str]) -> None:
    for key, value in (("limit_s", str(LIMIT_S)), ("rate_per_address", "30"), ("max_startups", "100:30:300")):
        lone.run("config", "set", f"login.{key}", value)
    lone.settle()

    async def main() -> None:
        begun = time.monotonic()
        async with besieged(lone, addresses) as tasks:
            took = []
            while not took or time.monotonic() < begun + LIMIT_S - 2:
                took.append(await asyncio.to_thread(log_in_s, lone))
            tiers.assert_within(max(took), LOGIN_WITHIN_S, "an honest login")
            _, left = await asyncio.wait(tasks, timeout=60)
            assert not left, f"{len(left)} are still connected"
            # At its rate, the last connection of a single address waits for 8 s, which does not count.
            tiers.assert_within(time.monotonic() - begun, LIMIT_S + 11, "the end of the last besieger")

    asyncio.run(main())


def cpu_s(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def test_a_node_out_of_file_descriptors_refuses_clients_with_a_reason_and_recovers(lone: Cluster) -> None:
    lone.run("config", "set", "login.limit_s", "60")
    lone.run("config", "set", "login.rate_per_address", "10000")
    lone.run("config", "set", "login.max_startups", "10000:30:10000")
    lone.settle()
    host, port = lone.node("n1")["sftp"].rsplit(":", 1)
    pids = processes(lone)
    assert sorted(pids.values()) == ["n1", "n1 worker"]
    _, hard_limit = resource.prlimit(next(iter(pids)), resource.RLIMIT_NOFILE)
    for pid in pids:
        resource.prlimit(pid, resource.RLIMIT_NOFILE, (256, hard_limit))
    log = lone.folder / "n1.log"
    said = len(log.read_bytes())
    open_now = []
    words = set()
    try:
        for _ in range(900):
            connection = socket.create_connection((host, int(port)), 60)
            open_now.append(connection)
            words.add(connection.recv(4096)[-60:])
        assert any(b"too many connections" in word for word in words), words
        assert all(word.startswith(b"SSH-2.0-") or b"too many" in word for word in words), words
        talkative = [word for word in lone.sftp_command("n1") if word != "-q"]
        wait_for(
            "OpenSSH to say why",
            lambda: (
                b"too many connections"
                in subprocess.run(talkative, input=b"pwd\n", capture_output=True, timeout=60).stderr
            ),
        )
        lone.run("user", "add", "made-meanwhile")
        spent = {pid: cpu_s(pid) for pid in pids}
        begun = time.monotonic()
        wait_for("two seconds", lambda: time.monotonic() > begun + 2)
        assert all(cpu_s(pid) - spent[pid] < 1 for pid in pids), "it is busy with nothing"
        for connection in open_now:
            connection.close()
        wait_for("an honest login", lambda: lone.sftp("n1", "pwd\n", check=False).returncode == 0)
        assert processes(lone) == pids, "somebody died"
        lines = log.read_bytes()[said:].decode()
        assert 1 <= lines.count("out of file descriptors") <= 6 and "Traceback" not in lines, lines[-3000:]
    finally:
        for connection in open_now:
            connection.close()
