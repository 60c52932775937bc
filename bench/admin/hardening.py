"""Compares the algorithms, permitted requests and login limits of raftmft with those of a default OpenSSH sshd.

The benchmark starts both servers on loopback, connects to each as a client, and prints what it observed as a Markdown
table. It takes about two minutes.
"""

from __future__ import annotations

import argparse
import asyncio
import getpass
import socket
import tempfile
import time
from pathlib import Path
from typing import Any, NamedTuple

import asyncssh
from asyncssh.constants import MSG_REQUEST_SUCCESS
from asyncssh.packet import String, UInt32

from bench.common.servers import Sshd
from tests.support.clients.failed_logins import Guesser
from tests.support.cluster.harness import Cluster
from tests.support.worker.handshakes import offer
from tests.support.worker.refused_requests import CHANNELS, REQUESTS

HALF_OPEN = 300
HONEST = 10
PATIENCE_S = 130
"""Longer than sshd's LoginGraceTime."""
Row = tuple[str, str]


class Server(NamedTuple):
    """The port of a server, and the user and key to log in with."""

    port: int
    user: str
    key: str

    async def connect(self, **options: Any) -> Any:
        """Opens a client connection."""
        return await asyncssh.connect(
            "127.0.0.1",
            self.port,
            known_hosts=None,
            config=None,
            agent_path=None,
            **{"username": self.user, "client_keys": [self.key], **options},
        )


def text(names: list[bytes]) -> str:
    return ", ".join(name.decode() for name in names) or "none"


async def algorithms(server: Server) -> list[Row]:
    """Returns the algorithms that the server offers."""
    kex, host_keys, ciphers, _, macs, _, compression, _ = await asyncio.to_thread(offer, server.port)
    connection = await server.connect()
    signatures = sorted(connection._server_sig_algs)
    connection.close()
    strict = b"kex-strict-s-v00@openssh.com"
    return [
        ("key exchange", text([name for name in kex if name not in (strict, b"ext-info-s")])),
        ("strict key exchange (Terrapin)", "yes" if strict in kex else "no"),
        ("ciphers", text(ciphers)),
        ("MACs", text(macs)),
        ("compression", text(compression)),
        ("host key signatures", text(host_keys)),
        ("users' signatures", text(signatures)),
    ]


async def what_is_refused(server: Server) -> list[Row]:
    """Returns which requests other than file transfer the server allows."""
    rows = []
    connection = await server.connect()
    loop = asyncio.get_running_loop()

    def channel() -> Any:
        return asyncssh.channel.SSHClientChannel(connection, loop, "strict", None, "strict", 1 << 20, 32768)

    for what, name in (
        ("commands", "exec"),
        ("shells", "shell"),
        ("terminals", "pty-req"),
        ("variables", "env"),
        ("agent forwarding", "auth-agent-req@openssh.com"),
        ("X11 forwarding", "x11-req"),
    ):
        one = channel()
        await one._open(b"session")
        one._session = asyncssh.SSHClientSession()
        allowed = await asyncio.wait_for(one._make_request(name.encode(), *REQUESTS[name]), 10)
        rows.append((what, "allowed" if allowed else "refused"))
        one.close()
    to_itself = (String("127.0.0.1"), UInt32(server.port), *CHANNELS["direct-tcpip"][2:])
    try:
        await channel()._open(b"direct-tcpip", *to_itself)
        rows.append(("forwarding from the client", "allowed"))
    except asyncssh.ChannelOpenError:
        rows.append(("forwarding from the client", "refused"))
    kind, _ = await connection._make_global_request(b"tcpip-forward", String("127.0.0.1"), UInt32(0))
    rows.append(("forwarding to the client", "allowed" if kind == MSG_REQUEST_SUCCESS else "refused"))
    connection.abort()
    return rows


async def tries(server: Server) -> list[Row]:
    """Returns how many wrong passwords one connection may try."""
    made: list[Guesser] = []

    def make() -> Guesser:
        made.append(Guesser([]))
        return made[0]

    try:
        await server.connect(client_keys=None, client_factory=make, preferred_auth="password")
    except asyncssh.Error, OSError:
        pass
    return [("wrong passwords on a connection", str(len(made[0].took) + 1))]


async def siege(server: Server) -> list[Row]:
    """Returns how many valid logins succeed while another client keeps many unauthenticated connections open."""
    held = []
    for _ in range(HALF_OPEN):
        try:
            held.append(
                await asyncio.to_thread(socket.create_connection, ("127.0.0.1", server.port), 5, ("127.0.0.2", 0))
            )
        except OSError:
            break
    await asyncio.sleep(2)
    took = []
    for _ in range(HONEST):
        begun = time.monotonic()
        try:
            (await asyncio.wait_for(server.connect(), 10)).close()
            took.append(time.monotonic() - begun)
        except asyncssh.Error, OSError, TimeoutError:
            pass
    for connection in held:
        connection.close()
    longest = f", the slowest in {max(took):.1f} s" if took else ""
    return [
        (f"logins while {HALF_OPEN} connections of one client are unauthenticated", f"{len(took)} of {HONEST}{longest}")
    ]


async def patience(server: Server) -> list[Row]:
    """Returns the login timeout, and when the server sends a keepalive to an idle session."""
    asked = asyncio.get_running_loop().create_future()
    connection = await server.connect()
    answer = connection._process_keepalive_at_openssh_dot_com_global_request
    begun = time.monotonic()

    def hears(packet: Any) -> None:
        if not asked.done():
            asked.set_result(time.monotonic() - begun)
        answer(packet)

    connection._process_keepalive_at_openssh_dot_com_global_request = hears
    reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
    try:
        await asyncio.wait_for(reader.read(-1), PATIENCE_S)
        limit = f"{time.monotonic() - begun:.0f} s"
    except TimeoutError:
        limit = f"over {PATIENCE_S} s"
    writer.close()
    await asyncio.wait([asked], timeout=max(0.0, begun + 35 - time.monotonic()))
    keepalive = f"after {asked.result():.0f} s" if asked.done() else "never"
    connection.close()
    return [("login timeout", limit), ("keepalive to an idle session", keepalive)]


async def ask(server: Server, quick: bool) -> list[Row]:
    """Returns all rows for one server."""
    rows = []
    for question in (algorithms, what_is_refused, tries, *([] if quick else [patience]), siege):
        rows += await question(server)
    return rows


async def both(servers: list[Server], quick: bool) -> list[list[Row]]:
    """Checks the servers concurrently, because most of the time is spent waiting."""
    return await asyncio.gather(*(ask(server, quick) for server in servers))


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--quick", action="store_true", help="skip the login timeout and keepalive, which take minutes")


def run(options: argparse.Namespace) -> None:
    with tempfile.TemporaryDirectory(prefix="raftmft-hardening-") as name:
        folder = Path(name)
        cluster = Cluster(folder / "c", 1)
        sshd = None
        try:
            cluster.start()
            sshd = Sshd(folder / "sshd")
            port = int(cluster.node("n1")["sftp"].rsplit(":", 1)[1])
            servers = [
                Server(sshd.port, getpass.getuser(), str(folder / "sshd" / "user")),
                Server(port, "demo", cluster.about["users"][0]["key"]),
            ]
            theirs, ours = asyncio.run(both(servers, options.quick))
        finally:
            cluster.stop()
            if sshd is not None:
                sshd.process.terminate()
                sshd.process.wait()
    print("| check | OpenSSH's sshd with its defaults | raftmft |\n|---|---|---|")
    for (what, their), (_, our) in zip(theirs, ours, strict=True):
        print(f"| {what} | {their} | {our} |")
