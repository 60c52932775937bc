"""Hostile inputs for a running node, on every port that it has: what it keeps of them, and whether it still serves.

Each input is a mutant of a real message (mutate.py). Clients come from many addresses of the loopback network, so that
the limits for each address, which have tests of their own, do not keep the inputs out.
"""

from __future__ import annotations

import asyncio
import os
import random
import socket
import ssl
from collections import Counter
from collections.abc import Callable, Coroutine
from contextlib import nullcontext
from pathlib import Path
from typing import Any, NamedTuple

import asyncssh

from raftmft.protocols.ssh.sftp import packets as p
from raftmft.wire import joining, preface
from tests.fuzz import doors, peers, streams
from tests.fuzz.mutate import changed, replanted
from tests.fuzz.sftp import stream_of
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.cluster.memory import processes, resident_mib
from tests.support.worker.raw_client import RW_CREAT, RawSftp, Status, s

MAX_GROWTH = 1.3
MAX_MORE_MIB = 50
MAX_MORE_FDS = 20
AT_ONCE = 40
CHANNELS_AT_ONCE = 4
ANSWER_S = 10
SETTLE_S = 60
"""Longer than a stranger may stay (`login.limit_s`), and a worker takes to give memory back."""
SHARES = {"gossip": 40, "session": 31, "peer": 12, "admin": 8, "door": 8, "join": 1}
"""Of a hundred inputs. One is a datagram, what is said on a connection, or a request of a session."""
REQUESTS_A_CHANNEL = 17
"""On average, in the sessions of streams.py."""
KEXINIT = (
    bytes([20])
    + bytes(16)
    + b"".join(
        map(
            s,
            (
                "curve25519-sha256",
                "ssh-ed25519",
                "aes128-gcm@openssh.com",
                "aes128-gcm@openssh.com",
                "hmac-sha2-256",
                "hmac-sha2-256",
                "none",
                "none",
                "",
                "",
            ),
        )
    )
    + bytes(5)
)


class Usage(NamedTuple):
    """Of one process."""

    mib: float
    fds: int


class Siege:
    """All kinds of inputs for one node of a cluster."""

    def __init__(self, cluster: Cluster, seed: int = 0) -> None:
        self.cluster = cluster
        self.rng = random.Random(seed)
        self.node = cluster.node(cluster.names[0])
        self.sent: Counter[str] = Counter()
        self.unanswered: Counter[str] = Counter()
        """Connections that were neither answered nor closed within ANSWER_S."""
        self.cut: Counter[str] = Counter()
        """Those that ended in an error: a reset, or a refusal in TLS or SSH."""
        self._udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._connection: Any = None
        self._channels = asyncio.Semaphore(CHANNELS_AT_ONCE)
        self._logging_in = asyncio.Lock()
        token = Path(cluster.about["admin_token_file"]).read_text().strip().encode()
        self._requests = [
            b"%s HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer %s\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s"
            % (line, token, len(body), body)
            for line, body in (
                (b"GET /healthz", b""),
                (b"GET /metrics", b""),
                (b"GET /api/v1/status", b""),
                (b"GET /", b""),
                (b"GET /api/v1/audit?limit=5", b""),
                (b"POST /api/v1/users", b'{"name": "x", "quota_bytes": 5}'),
            )
        ]

    async def run(self, count: int) -> None:
        """Sends so many inputs, AT_ONCE at a time."""
        kinds: dict[str, Callable[[], Coroutine[Any, Any, None]]] = {
            "gossip": self.gossip,
            "peer": self.peer,
            "admin": self.admin,
            "door": self.door,
            "session": self.session,
            "join": self.join,
        }
        waiting = [
            kind
            for kind, share in SHARES.items()
            for _ in range(count * share // 100 // (REQUESTS_A_CHANNEL if kind == "session" else 1))
        ]
        self.rng.shuffle(waiting)

        async def work() -> None:
            while waiting:
                kind = waiting.pop()
                try:
                    async with self._channels if kind == "session" else nullcontext(), asyncio.timeout(ANSWER_S):
                        await kinds[kind]()
                except TimeoutError:
                    self.unanswered[kind] += 1
                except OSError, asyncio.IncompleteReadError, asyncssh.Error, Status:  # channels fight over one name
                    self.cut[kind] += 1
                self.sent[kind] += kind != "session"

        try:
            async with asyncio.TaskGroup() as group:
                for _ in range(AT_ONCE):
                    group.create_task(work())
        finally:
            if self._connection is not None:
                self._connection.abort()
            self._udp.close()

    # --- the kinds -------------------------------------------------------------------------------
    async def gossip(self) -> None:
        """A datagram: noise, or a real one of another cluster."""
        data = self._mutant([seed[1:] for seed in doors.gossip_seeds()[::3]])
        self._udp.sendto(data[:1500], self._address("gossip"))
        if self.rng.random() < 0.05:
            await asyncio.sleep(0)

    async def peer(self) -> None:
        """The peer port: relay prefaces, TLS records, anything."""
        data = self._mutant([seed[1:] for seed in doors.preface_seeds()])
        first = self.rng.choice((b"", preface.MAGIC, b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03"))
        await self._say("peer", first + data)

    async def admin(self) -> None:
        """The admin port, by somebody who has a token."""
        await self._say("admin", self._mutant(self._requests))

    async def door(self) -> None:
        """The SFTP port before any login."""
        packet = len(KEXINIT + bytes(7)).to_bytes(4, "big") + b"\x06" + KEXINIT + bytes(6)
        await self._say("sftp", self._mutant([b"SSH-2.0-OpenSSH_9.2\r\n" + packet, b"SSH-2.0-x\r\n" + packet * 2]))

    async def join(self) -> None:
        """The join door, behind its TLS."""
        reader, writer = await self._connect("peer")
        try:
            writer.write(joining.MAGIC)
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
            await writer.start_tls(context)
            knocks = [seed for seed in peers.seeds() if seed[0] in (6, 8)]
            body = replanted(self.rng, self.rng.choice(knocks))[1:]
            writer.write(len(body).to_bytes(4, "big") + body)
            await reader.read()
        finally:
            writer.transport.abort()

    async def session(self) -> None:
        """A channel of a user who is logged in: requests with handles that are open."""
        async with self._logging_in:
            if self._connection is None or self._connection.is_closed():
                self._connection = await self._login()
        sftp = await RawSftp.open(None, connection=self._connection)
        try:
            await self._play(sftp)
        finally:
            sftp.channel.abort()  # a copy of what a mutant made huge would go on for minutes

    async def _play(self, sftp: RawSftp) -> None:
        names = [
            await sftp.open_file("a", RW_CREAT),
            await sftp.open_file("a", p.FXF_READ),
            await sftp.call(p.OPENDIR, s("/")),
        ]
        packets = [
            changed(self.rng, body, (body,)) if self.rng.random() < 0.3 else body
            for body in self.rng.choice(streams.examples())[1:]
        ]
        stream = stream_of(packets)
        for number, name in enumerate(names, 1):
            stream = stream.replace(streams.handle(number), name)
        sftp.stdin.write(stream)
        self.sent["session"] += len(packets)
        sftp.stdin.write_eof()
        await sftp.stdout.read()

    async def _login(self) -> Any:
        host, port = self._address("sftp")
        user = self.cluster.about["users"][0]
        return await asyncssh.connect(
            host, port, username=user["name"], client_keys=[user["key"]], known_hosts=None, config=None, agent_path=None
        )

    # --- leaves ----------------------------------------------------------------------------------
    def _mutant(self, seeds: list[bytes]) -> bytes:
        data = self.rng.choice(seeds)
        for _ in range(self.rng.choice((0, 1, 2, 5))):
            data = changed(self.rng, data, seeds)
        return data if self.rng.random() < 0.9 else self.rng.randbytes(self.rng.randrange(1, 2000))

    def _address(self, port: str) -> tuple[str, int]:
        host, number = self.node[port].removeprefix("http://").rsplit(":", 1)
        return host, int(number)

    async def _connect(self, port: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        source = f"127.{self.rng.randrange(1, 255)}.{self.rng.randrange(255)}.{self.rng.randrange(1, 255)}"
        return await asyncio.open_connection(*self._address(port), local_addr=(source, 0))

    async def _say(self, port: str, data: bytes) -> None:
        """Says it, and listens until the node closes. Some never end what they say, and go without a word."""
        reader, writer = await self._connect(port)
        try:
            writer.write(data)
            if self.rng.random() < 0.9:
                writer.write_eof()
                await reader.read()
        finally:
            writer.transport.abort()


def usage(cluster: Cluster) -> dict[str, Usage]:
    """Of the node and each of its workers."""
    found = {}
    for pid, name in sorted(processes(cluster).items()):
        found[f"{name} {pid}"] = Usage(resident_mib(pid), len(os.listdir(f"/proc/{pid}/fd")))
    return found


def grown(before: dict[str, Usage], after: dict[str, Usage]) -> list[str]:
    """What is over the limits; a process that is not the same any more died."""
    lines = [f"{name} died" for name in before.keys() ^ after.keys()]
    for name in before.keys() & after.keys():
        (mib, fds), (mib_now, fds_now) = before[name], after[name]
        if mib_now > min(mib * MAX_GROWTH, mib + MAX_MORE_MIB):
            lines.append(f"{name}: {mib:.0f} MiB became {mib_now:.0f}")
        if fds_now > fds + MAX_MORE_FDS:
            lines.append(f"{name}: {fds} descriptors became {fds_now}")
    return lines


def ordinary_work(cluster: Cluster) -> None:
    """What any node has done before somebody attacks it: files up and down, a listing, a look at its state."""
    name = cluster.names[0]
    content = cluster.folder / "content"
    content.write_bytes(os.urandom(8 << 20))
    for number in range(2):
        cluster.sftp(name, f"put {content} f{number}\nget f{number} /dev/null\nls -l\n")
    assert cluster.status()["verdict"] == "ok"


def besiege(cluster: Cluster, count: int, seed: int = 0) -> tuple[Siege, dict[str, Usage], dict[str, Usage]]:
    """Sends `count` inputs; usage before, and when it is within the limits again or SETTLE_S have passed. It serves
    afterwards, or this raises.
    """
    ordinary_work(cluster)
    before = usage(cluster)
    siege = Siege(cluster, seed)
    asyncio.run(siege.run(count))
    ordinary_work(cluster)
    try:
        wait_for("the limits", lambda: not grown(before, usage(cluster)), SETTLE_S)
    except AssertionError:
        pass  # the caller says by what they are exceeded
    return siege, before, usage(cluster)
