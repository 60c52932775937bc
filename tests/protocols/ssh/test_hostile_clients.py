"""Clients that do what none should: each is bounded in memory, and another session is served meanwhile."""

from __future__ import annotations

import asyncio
import socket
import struct
import time
from collections.abc import Awaitable, Callable
from types import SimpleNamespace
from typing import Any

import asyncssh
import pytest
from asyncssh.constants import (
    MSG_CHANNEL_REQUEST,
    MSG_GLOBAL_REQUEST,
    MSG_IGNORE,
    MSG_USERAUTH_REQUEST,
)
from asyncssh.packet import Boolean, SSHPacket, String

from raftmft.files.write.buffers import MAX_LISTINGS
from raftmft.protocols.ssh.channel import EARLY_BYTES
from raftmft.protocols.ssh.hardening import (
    MAX_DEFERRED,
    MAX_LOGIN_REQUESTS,
    MAX_UNPARSED_BYTES,
    HardenedConnection,
)
from raftmft.protocols.ssh.server import MAX_CHANNELS, MAX_PASSWORDS
from raftmft.protocols.ssh.sftp import packets as p
from tests.support import tiers
from tests.support.worker.channels import channel
from tests.support.worker.fake_node import CONNECTION_ENDED, FakeNode, File, wait_for
from tests.support.worker.raw_client import RawSftp, Status, s

pytestmark = pytest.mark.slow

MIB = 1 << 20
LEAST_PACKET_BYTES = 1024
MAX_WAIT_S = 3.0
"""For an answer to another session: milliseconds if all is well, and a busy machine's seconds."""
MAX_GROWTH_KIB = 64 << 10
Attack = Callable[[FakeNode], Awaitable[None]]


@pytest.fixture
def node(measured_node: FakeNode) -> FakeNode:
    return measured_node


def withstands(node: FakeNode, attack: Attack, most_growth_kib: int = MAX_GROWTH_KIB) -> None:
    """Another session is served during the attack, and afterwards; the worker's memory stays in bounds."""

    async def main() -> None:
        good = await RawSftp.open(node)
        await good.stat("/")
        before = most = node.rss_kib()
        attacking = asyncio.ensure_future(attack(node))
        waits = []
        while not attacking.done() or len(waits) < 3:
            begun = time.monotonic()
            await asyncio.wait_for(good.stat("/"), 60)
            waits.append(time.monotonic() - begun)
            most = max(most, node.rss_kib())
            await asyncio.sleep(0.005)
        await attacking
        tiers.assert_within(max(waits), MAX_WAIT_S, "an answer to another session")
        assert most - before < most_growth_kib, f"{(most - before) >> 10} MiB more"
        await good.close()

    asyncio.run(main())


async def sent(connection: Any) -> None:
    """Until the kernel has most of what was written, or the connection is gone."""
    while connection._transport is not None and connection._transport.get_write_buffer_size() > MIB:
        await asyncio.sleep(0.001)


async def until_cut(connection: Any) -> None:
    await asyncio.wait_for(connection.wait_closed(), 60)


# --- before a login ----------------------------------------------------------------------------------------------
@pytest.mark.timed
def test_a_flood_of_tiny_packets_before_the_login_does_not_exhaust_the_worker(node: FakeNode) -> None:
    ignore = struct.pack(">IBBI6x", 12, 6, MSG_IGNORE, 0)

    def flood() -> None:
        with socket.create_connection(("127.0.0.1", node.port), 60) as connection:
            connection.sendall(b"SSH-2.0-flood\r\n" + ignore * (4 * MIB // len(ignore)))

    withstands(node, lambda _: asyncio.to_thread(flood))


def logging_in(node: FakeNode, **options: Any) -> tuple[list[Any], asyncio.Task[Any]]:
    """The client's connection, once there is one, and the task that logs in."""
    made: list[Any] = []

    class Client(asyncssh.SSHClient):
        def connection_made(self, conn: Any) -> None:
            made.append(conn)

    return made, asyncio.create_task(
        node.connect(client_factory=Client, preferred_auth="publickey,password", **options)
    )


async def asked(node: FakeNode, op: str, before: int) -> None:
    """Until the node was asked that once more."""
    async with asyncio.timeout(60):
        while len(node.ops(op)) == before:
            await asyncio.sleep(0.005)


def test_abandoned_passwords_cost_no_more_than_refused_ones(node: FakeNode) -> None:
    """RFC 4252, 5.1: a new request abandons the one before it, which so never fails."""
    node.gate("auth.password")
    before = len(node.ops("auth.password"))

    async def main() -> None:
        made, task = logging_in(node, client_keys=None, password="guess")
        await asked(node, "auth.password", before)
        for number in range(500):
            made[0].send_packet(
                MSG_USERAUTH_REQUEST,
                String("anna"),
                String("ssh-connection"),
                String("password"),
                Boolean(False),
                String(f"guess {number}"),
            )
        with pytest.raises(CONNECTION_ENDED):
            await asyncio.wait_for(task, 60)

    with node.disconnects("Too many authentication failures"):
        asyncio.run(main())
    assert len(node.ops("auth.password")) - before <= MAX_PASSWORDS
    node.open_gate("auth.password")


def test_buffered_input_is_bounded_while_a_packet_awaits_its_reply() -> None:
    """In this process: no answer of the worker takes long enough to be sure of it from outside."""
    made: list[Any] = []

    class Slow(asyncssh.SSHServer):
        async def begin_auth(self, username: str) -> bool:
            await asyncio.Event().wait()
            return True

    class Client(asyncssh.SSHClient):
        def connection_made(self, conn: Any) -> None:
            made.append(conn)

    async def main() -> None:
        loop = asyncio.get_running_loop()
        server = HardenedConnection(
            loop,
            asyncssh.SSHServerConnectionOptions(
                server_factory=Slow,
                server_host_keys=[asyncssh.generate_private_key("ssh-ed25519")],
                encryption_algs=["aes128-ctr"],
                mac_algs=["hmac-sha2-256"],
            ),
        )
        listener = await loop.create_server(lambda: server, "127.0.0.1", 0)
        connecting = asyncio.ensure_future(
            asyncssh.connect(
                *listener.sockets[0].getsockname(),
                known_hosts=None,
                config=None,
                client_keys=None,
                client_factory=Client,
            )
        )
        while not server._login_requests:
            assert not connecting.done(), connecting.exception()
            await asyncio.sleep(0.001)
        for _ in range(1000):
            made[0].send_packet(MSG_IGNORE, String(bytes(30_000)))
        async with asyncio.timeout(60):
            while len(server._inpbuf) <= MAX_UNPARSED_BYTES:
                await asyncio.sleep(0.001)
        for _ in range(200):
            await asyncio.sleep(0.001)
        assert MAX_UNPARSED_BYTES < len(server._inpbuf) < 2 * MAX_UNPARSED_BYTES
        for connection in (server, made[0]):
            connection.abort()
        await asyncio.wait([connecting])
        listener.close()

    asyncio.run(main())


def test_login_attempts_with_different_user_names_are_limited(node: FakeNode) -> None:
    node.gate("auth.key")
    before = len(node.ops("auth.key"))

    async def main() -> None:
        made, task = logging_in(node, username="nobody")
        await asked(node, "auth.key", before)
        key = node.key.public_data
        for number in range(500):
            made[0].send_packet(
                MSG_USERAUTH_REQUEST,
                String(f"user{number}"),
                String("ssh-connection"),
                String("publickey"),
                Boolean(False),
                String("ssh-ed25519"),
                String(key),
            )
            if number < 8:  # a request that the next one follows immediately may be dropped before the node is asked
                await asked(node, "auth.key", before + 1 + number)
        with pytest.raises(CONNECTION_ENDED):
            await asyncio.wait_for(task, 60)

    with node.disconnects("Too many authentication failures"):
        asyncio.run(main())
    assert 8 < len(node.ops("auth.key")) - before <= MAX_LOGIN_REQUESTS
    node.open_gate("auth.key")


def test_keys_are_not_exchanged_again_before_the_login(node: FakeNode) -> None:
    node.gate("auth.password")
    before = len(node.ops("auth.password"))

    async def main() -> None:
        made, task = logging_in(node, client_keys=None, password="guess")
        await asked(node, "auth.password", before)
        made[0]._send_kexinit()
        with pytest.raises(asyncssh.ProtocolError, match="not allowed before authentication"):
            await asyncio.wait_for(task, 60)

    asyncio.run(main())
    node.open_gate("auth.password")


# --- after a login: answers that nobody takes --------------------------------------------------------------------
@pytest.mark.timed
def test_too_many_requests_during_a_key_exchange_end_the_connection(node: FakeNode) -> None:
    async def attack(node: FakeNode) -> None:
        connection = await node.connect()
        connection._send_kexinit()
        connection._recv_handler = lambda: False  # and goes no further
        connection._kex_complete, connection._rekey_bytes = True, 1 << 60
        for _ in range(4 * MAX_DEFERRED):
            connection.send_packet(MSG_GLOBAL_REQUEST, String("any"), Boolean(True))
        await until_cut(connection)

    with node.disconnects("Too many requests during a key exchange"):
        withstands(node, attack)


@pytest.mark.timed
def test_unread_downloads_do_not_exhaust_the_worker(node: FakeNode) -> None:
    async def attack(node: FakeNode) -> None:
        first = await RawSftp.open(node)
        await first.put("unread", bytes(12 * MIB))
        readers = [
            await channel(first.connection, window=1 << 30, max_pktsize=1 << 18) for _ in range(MAX_CHANNELS - 1)
        ]
        handles = [await sftp.open_file("unread", p.FXF_READ) for sftp in readers]
        first.connection._transport.pause_reading()
        for number in range(0, 12 * MIB, 200_000):
            for sftp, handle in zip(readers, handles, strict=True):
                sftp.send(p.READ, s(handle), struct.pack(">QI", number, 200_000))
        await asyncio.sleep(1)  # nothing tells when the worker has given up sending
        first.connection.abort()

    withstands(node, attack)


@pytest.mark.timed
def test_the_worker_survives_a_flood_of_requests_whose_replies_are_never_read(node: FakeNode) -> None:
    async def attack(node: FakeNode) -> None:
        sftp = await RawSftp.open(node)
        sftp.connection._transport.pause_reading()
        question = struct.pack(">IBI", 10, p.STAT, 7) + s("/")
        for _ in range(100):
            sftp.stdin.write(question * 1000)
            await asyncio.sleep(0.01)
        sftp.connection.abort()

    withstands(node, attack)


# --- after a login: channels -------------------------------------------------------------------------------------
@pytest.mark.timed
def test_a_client_that_takes_one_byte_a_packet_is_refused(node: FakeNode) -> None:
    async def attack(node: FakeNode) -> None:
        for size in (1, LEAST_PACKET_BYTES - 1):
            connection = await node.connect()
            with node.disconnects("Invalid maximum packet size"), pytest.raises(asyncssh.ChannelOpenError):
                await channel(connection, max_pktsize=size)
        sftp = await RawSftp.open(node)
        await sftp.put("small", bytes(MIB))
        small = await channel(sftp.connection, max_pktsize=LEAST_PACKET_BYTES)
        assert await small.read_all("small") == bytes(MIB)
        await sftp.close()

    withstands(node, attack)


@pytest.mark.timed
def test_a_window_of_one_byte_is_served_a_byte_at_a_time(node: FakeNode) -> None:
    async def attack(node: FakeNode) -> None:
        sftp = await RawSftp.open(node)
        narrow = await channel(sftp.connection, window=1)
        assert (await narrow.stat("/")).mode
        await sftp.close()

    withstands(node, attack)


@pytest.mark.timed
def test_variables_are_refused_and_not_kept(node: FakeNode) -> None:
    async def attack(node: FakeNode) -> None:
        sftp = await RawSftp.open(node)
        assert await sftp.channel._make_request(b"env", String("LANG"), String("C")) is False
        for number in range(4000):
            sftp.channel.send_packet(
                MSG_CHANNEL_REQUEST, String("env"), Boolean(False), String(str(number)), String(bytes(30_000))
            )
            await sent(sftp.connection)
        assert (await sftp.stat("/")).mode
        await sftp.close()

    withstands(node, attack)


@pytest.mark.timed
def test_too_much_data_before_a_subsystem_request_ends_the_connection(node: FakeNode) -> None:
    async def attack(node: FakeNode) -> None:
        connection = await node.connect()

        class Silent(asyncssh.SSHClientSession[bytes]):
            pass

        made = asyncssh.channel.SSHClientChannel(
            connection, asyncio.get_running_loop(), "strict", None, "strict", MIB, 32768
        )
        await made._open(b"session")
        made._session = Silent()
        made._send_state = "open"
        made.write(bytes(EARLY_BYTES + 1))
        await until_cut(connection)

    with node.disconnects("Received data before a subsystem was requested"):
        withstands(node, attack)


def test_a_request_for_too_many_host_key_proofs_is_refused() -> None:
    answers: list[bool] = []
    connection = SimpleNamespace(_report_global_response=answers.append)
    HardenedConnection._process_hostkeys_prove_00_at_openssh_dot_com_global_request(
        connection, SSHPacket(String(bytes(51)) * 1000)
    )  # type: ignore[arg-type]
    assert answers == [False]


@pytest.mark.timed
def test_a_flood_of_key_exchanges_does_not_exhaust_the_worker(node: FakeNode) -> None:
    async def attack(node: FakeNode) -> None:
        connection = await node.connect()
        for _ in range(100):
            connection._send_kexinit()
            connection._kexinit_sent = True
            while connection._kex is not None or not connection._kex_complete:
                await asyncio.sleep(0)
        connection.close()
        await connection.wait_closed()

    withstands(node, attack)


@pytest.mark.timed
def test_many_open_listings_do_not_exhaust_the_worker(node: FakeNode) -> None:
    node.files["anna"] |= {(b"many",): File(999, None, 0o755)} | {
        (b"many", b"%06d" % n): File(1000 + n, None, 0o755) for n in range(2000)
    }

    async def attack(node: FakeNode) -> None:
        sftp = await RawSftp.open(node)
        handles = [await sftp.call(p.OPENDIR, s("many")) for _ in range(4 * MAX_LISTINGS)]
        for handle in (handles[0], handles[-1]):  # with its names kept, and without
            names: list[bytes] = []
            while True:
                try:
                    names += await sftp.call(p.READDIR, s(handle))
                except Status as end:
                    assert end.code == 1, end
                    break
            assert names[2:] == [b"%06d" % n for n in range(2000)]
        await sftp.close()

    withstands(node, attack, 32 << 10)


@pytest.mark.timed
def test_the_total_window_size_of_all_channels_is_bounded(node: FakeNode) -> None:
    async def attack(node: FakeNode) -> None:
        connections = [await node.connect() for _ in range(20)]
        windows = [
            (await channel(connection)).channel._send_window for connection in connections for _ in range(MAX_CHANNELS)
        ]
        assert windows[0] > 3 * MIB and sum(windows) < 300 * MIB and min(windows) > 100_000, (sum(windows), windows)
        for connection in connections:
            connection.close()
            await connection.wait_closed()
        again = await RawSftp.open(node)
        assert again.channel._send_window > 3 * MIB, "windows of closed channels count for ever"
        await again.close()

    withstands(node, attack)
    wait_for("the end of all", lambda: not node.sessions)
