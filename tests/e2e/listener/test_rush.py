"""Hundreds of clients connect or disconnect at once. They wait, and no process and no running upload ends."""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import ssl
from base64 import b64encode
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, asynccontextmanager, suppress

import asyncssh
import pytest

from raftmft.cli.common.client import Client
from tests.support import tiers
from tests.support.clients.ftps import curl, relay
from tests.support.clients.https import demo_login
from tests.support.cluster.gateways import HOST, gateway
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.cluster.memory import processes
from tests.support.cluster.metrics import metric
from tests.support.cluster.timeouts import STEADY_GOSSIP, STEADY_LEADER

pytestmark = pytest.mark.timings(STEADY_GOSSIP, STEADY_LEADER)
PIECE = os.urandom(200_000)


class Partners:
    """Clients of the first node. Each has a number, which selects its own address."""

    def __init__(self, cluster: Cluster, user: str = "demo") -> None:
        self._node = cluster.node("n1")
        self._login = (user, demo_login(cluster)[1])
        self.answer = b""
        self._tls = ssl.create_default_context(cafile=cluster.ca)
        self._key = asyncssh.read_private_key(cluster.about["users"][0]["key"])

    def route(self, port: str, number: int) -> dict:
        return {
            "host": HOST,
            "port": int(self._node[port].rpartition(":")[2]),
            "local_addr": (f"127.1.{number // 250}.{number % 250 + 1}", 0),
        }

    async def ssh(self, number: int) -> asyncssh.SSHClientConnection:
        return await asyncssh.connect(
            **self.route("sftp", number),
            username="demo",
            client_keys=[self._key],
            known_hosts=None,
            config=None,
            agent_path=None,
            gss_host=None,
            x509_trusted_certs=None,
            kex_algs=["curve25519-sha256"],
        )

    async def password(self, number: int, method: str = "password") -> bool:
        async with asyncssh.connect(
            **self.route("sftp", number),
            username=self._login[0],
            password=self._login[1],
            preferred_auth=method,
            client_keys=None,
            known_hosts=None,
            config=None,
            gss_host=None,
            x509_trusted_certs=None,
        ):
            return True

    async def sftp(self, number: int) -> bool:
        async with await self.ssh(number) as connection, connection.start_sftp_client() as sftp:
            return bool(await sftp.listdir("."))

    async def https(self, number: int) -> bool:
        reader, writer = await asyncio.open_connection(**self.route("https", number), ssl=self._tls)
        try:
            basic = b64encode(":".join(self._login).encode()).decode()
            writer.write(f"GET /files/ HTTP/1.1\r\nHost: {HOST}\r\nAuthorization: Basic {basic}\r\n\r\n".encode())
            self.answer = await reader.readuntil(b"\r\n\r\n")
            return self.answer.startswith(b"HTTP/1.1 200")
        finally:
            writer.transport.abort()

    async def ftps(self, number: int) -> bool:
        reader, writer = await asyncio.open_connection(**self.route("ftp", number))

        async def ask(command: str) -> bytes:
            writer.write(f"{command}\r\n".encode())
            self.answer = await reader.readline()
            return self.answer[:3]

        try:
            if not (await reader.readline()).startswith(b"220") or await ask("AUTH TLS") != b"234":
                return False
            await writer.start_tls(self._tls, server_hostname=HOST)
            return await ask(f"USER {self._login[0]}") == b"331" and await ask(f"PASS {self._login[1]}") == b"230"
        finally:
            writer.transport.abort()

    async def is_served(self, protocol: str, number: int) -> bool:
        with suppress(asyncssh.Error, OSError):
            return await getattr(self, protocol)(number)
        return False


@asynccontextmanager
async def running_upload(cluster: Cluster, partners: Partners) -> AsyncIterator[asyncssh.SFTPClientFile]:
    """An upload that must outlast the block, as must all processes."""
    before = processes(cluster)
    async with await partners.ssh(9999) as connection, connection.start_sftp_client() as sftp:
        async with sftp.open("running", "wb") as file:
            await file.write(PIECE)
            yield file
            await file.write(PIECE)
            pieces = await file.tell() // len(PIECE)
        async with sftp.open("running", "rb") as file:
            assert await file.read() == PIECE * pieces
    assert processes(cluster) == before


def test_a_busy_worker_survives_many_simultaneous_requests_to_drop_connections(lone: Cluster) -> None:
    """Each newcomer displaces an idle connection. The worker is paused, so that these orders reach it together."""

    async def main() -> None:
        async with running_upload(lone, partners):
            opened = [await asyncio.open_connection(**partners.route("ftp", number)) for number in range(150)]
            for reader, _ in opened:
                assert (await reader.readline()).startswith(b"220")
            lone.run("config", "set", "login.max_startups", "10:100:10")
            with ExitStack() as paused:
                for pid in processes(lone).keys() - {lone.pid("n1")}:
                    os.kill(pid, signal.SIGSTOP)
                    paused.callback(os.kill, pid, signal.SIGCONT)
                opened += [await asyncio.open_connection(**partners.route("ftp", n)) for n in range(150, 290)]
                wait_for("the orders", lambda: metric(lone, "n1", "ftp_refused_connections_total") >= 140)
            with suppress(ConnectionError):
                await opened[100][0].read()
            for _, writer in opened:
                writer.transport.abort()

    partners = Partners(lone)
    lone.run("config", "set", "login.max_startups", "1000:100:1000")
    asyncio.run(main())


@pytest.mark.parametrize("way", [pytest.param("direct", marks=pytest.mark.soak), "relayed", "gateway"])
def test_a_burst_of_logins_on_all_protocols_is_served_during_an_upload(clusters, way: str) -> None:
    async def main(partners: Partners) -> None:
        async with running_upload(cluster, partners) as file:
            rush = asyncio.gather(
                *(
                    partners.is_served(protocol, number)
                    for protocol in ("sftp", "ftps", "https")
                    for number in range(tiers.scaled(40, 500))
                )
            )
            while not (await asyncio.wait([rush], timeout=0.25))[0]:
                await file.write(PIECE)
            assert all(rush.result())

    cluster, server = (clusters(3), "n2") if way == "relayed" else (clusters(1), "n1")
    cluster.run("config", "set", "login.max_startups", "4:30:1000")
    with ExitStack() as stack:
        if way == "relayed":
            relay(cluster, "n1", server)
        asyncio.run(main(Partners(stack.enter_context(gateway(cluster)).front if way == "gateway" else cluster)))
    assert metric(cluster, server, "login_wait_seconds_count") and not metric(cluster, server, "refused_logins_total")


def queued(cluster: Cluster, stage: str, node: str = "n1") -> float:
    return metric(cluster, node, f'queued_logins{{stage="{stage}"}}')


@pytest.mark.timings(STEADY_GOSSIP, STEADY_LEADER, {"node.listener.handshakes.FRESH_S": 3600})
def test_a_relayed_ftps_client_transfers_files_after_it_has_waited(cluster: Cluster) -> None:
    relay(cluster, "n1", "n2")
    cluster.run("config", "set", "login.max_startups", "1:100:1")
    cluster.settle()
    with ThreadPoolExecutor(1) as thread:
        with socket.create_connection((HOST, cluster.ftp_port("n1"))) as idle:
            assert idle.recv(3) == b"220"
            upload = thread.submit(curl, cluster, "n1", "/waited", "-T", __file__)
            wait_for("the wait", lambda: queued(cluster, "handshake", "n2") == 1)
        upload.result()


@pytest.mark.timings(
    STEADY_GOSSIP,
    STEADY_LEADER,
    {"node.runtime.login_queue.HASH_THREADS": 0, "node.runtime.login_queue.MAX_WAITING_PASSWORDS": 1},
)
def test_a_full_queue_says_try_again_and_a_client_that_leaves_frees_its_place(lone: Cluster) -> None:
    async def main(partners: Partners) -> None:
        for protocol in ("password", "ftps", "https"):
            waiting = asyncio.create_task(getattr(Partners(lone, protocol), protocol)(1))
            await asyncio.to_thread(wait_for, "the wait", lambda: queued(lone, "password") == 1)
            for method in ("password", "keyboard-interactive"):
                with pytest.raises(asyncssh.ServiceNotAvailable, match="too many clients"):
                    await partners.password(2, method)
            assert not await partners.ftps(2) and partners.answer.startswith(b"421")
            assert not await partners.https(2) and b" 503 " in partners.answer
            assert b"retry-after" in partners.answer.lower()
            assert await partners.sftp(2), "a key needs no hash"
            waiting.cancel()
            await asyncio.to_thread(wait_for, "an empty queue", lambda: not queued(lone, "password"))

    asyncio.run(main(Partners(lone)))
    assert metric(lone, "n1", 'abandoned_logins_total{stage="password"}') == 3
    assert metric(lone, "n1", 'turned_away_logins_total{stage="password"}') == 12
    assert not metric(lone, "n1", "refused_logins_total")


@pytest.mark.soak
def test_an_upload_outlasts_the_loss_of_many_connections_with_open_files(cluster: Cluster) -> None:
    async def begin_upload(partners: Partners, number: int) -> asyncssh.SSHClientConnection:
        connection = await partners.ssh(number)
        sftp = await connection.start_sftp_client()
        await (await sftp.open(f"cut-{number}", "wb")).write(PIECE[:70_000])
        return connection

    async def main(partners: Partners) -> None:
        async with running_upload(cluster, partners):
            connections = []
            for first in range(0, 600, 20):
                connections += await asyncio.gather(*(begin_upload(partners, first + n) for n in range(20)))
            for connection in connections:
                connection.abort()

    cluster.run("config", "set", "login.max_startups", "1000:100:1000")
    asyncio.run(main(Partners(cluster)))
    admin = Client(cluster.node("n1")["data_dir"], None)
    wait_for("the ends of all sessions", lambda: not admin.get("/api/v1/sessions")["sessions"])
