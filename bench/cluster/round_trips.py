"""Measures for how many consecutive round trips between members an operation waits, beside the latest release.

A client of the leader, and then one of a follower, performs each operation with and without a delay between the three
members. The result is the difference of the fastest attempts, divided by the delay, so it needs an idle machine. It
includes the lookups that the client makes. The last row is a rate without a delay. This takes about two minutes.
"""

from __future__ import annotations

import argparse
import asyncio
import base64
import ftplib
import http.client
import io
import json
import os
import ssl
import subprocess
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, closing
from functools import partial
from pathlib import Path

import asyncssh

from bench.common.servers import distant_cluster
from raftmft.cli.common.client import Client
from tests.support.cluster.harness import Cluster
from tests.support.cluster.lines import Lines
from tests.support.cluster.released import LATEST, LATEST_VERSION

SMALL_BYTES = 4000
MEDIUM_BYTES = 100_000
SIMULTANEOUS = 16
IN_FLIGHT = 200
EMPTY_FILES = 10_000
MAX_LOGINS = 30
ROLES = ("leader", "follower")
OTHER_CLIENTS = ("openssh", "scp", "ftps", "https")

Operation = Callable[[str], Awaitable[object]]
"""Takes a file name. If it returns a float, that is the duration of its measured part in seconds."""


class Clients:
    """Sessions of each protocol that one member serves. `stack` closes them."""

    def __init__(self, cluster: Cluster, member: str, stack: AsyncExitStack) -> None:
        self._cluster = cluster
        self._member = member
        self._stack = stack
        self._user = cluster.about["users"][0]
        self._source = cluster.folder.with_name("source")
        self._host, self._port = cluster.node(member)["sftp"].rsplit(":", 1)

    async def connect(self) -> None:
        """Logs in. Raises RuntimeError if the cluster keeps relaying the sessions to other members."""
        cluster = self._cluster
        stack = self._stack
        self._ssh = await stack.enter_async_context((await self._log_in())[0])
        self._sftp, self._busy = [await self._ssh.start_sftp_client() for _ in range(2)]
        for _ in range(MAX_LOGINS):
            self._openssh = stack.enter_context(
                subprocess.Popen(cluster.sftp_command(self._member), stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            )
            self._run_openssh("")
            if self._serves_newest():
                break
        else:
            raise RuntimeError(f"{self._member} serves no session")
        tls = ssl.create_default_context(cafile=cluster.ca)
        self._ftps = stack.enter_context(closing(ftplib.FTP_TLS(context=tls)))
        self._ftps.connect(self._host, cluster.ftp_port(self._member))
        self._ftps.login(self._user["name"], self._user["password"])
        self._ftps.prot_p()
        address = cluster.https_url(self._member).removeprefix("https://")
        self._https = stack.enter_context(closing(http.client.HTTPSConnection(address, context=tls)))
        for _ in range(MAX_LOGINS):
            await self._put_https("probe", 0)
            if cluster.audit("--kind", "publish", "--path", "/probe")[-1]["member"] == self._member:
                return
            self._https.close()
        raise RuntimeError(f"{self._member} serves no request")

    def operations(self, others: list[str]) -> dict[str, Operation]:
        """Returns the operations, in an order in which each finds the files that it needs."""
        sftp = self._sftp
        rows: dict[str, Operation] = {
            "login": self._login_s,
            **self._uploads("sftp", self._put),
            "stat": lambda name: sftp.stat(f"sftp-{SMALL_BYTES}-{name}"),
            "list": lambda _: sftp.listdir("empty"),
            "stat beside a busy session": self._stat_beside_s,
            "small put with rename": self._put_and_rename,
            "open for reading": self._open,
            "rename": lambda name: sftp.rename(name, f"{name}.old"),
            "delete": lambda name: sftp.remove(f"{name}.old"),
            f"{SIMULTANEOUS} simultaneous puts": self._put_many,
            f"{SIMULTANEOUS} simultaneous overwrites": self._put_many,
        }
        puts = {"openssh": self._put_openssh, "scp": self._put_scp, "ftps": self._put_ftps, "https": self._put_https}
        for client in others:
            rows |= self._uploads(client, puts[client])
        if "openssh" in others:
            rows["openssh: get"] = lambda name: asyncio.to_thread(
                self._run_openssh, f"get openssh-{SMALL_BYTES}-{name} {self._source}"
            )
        return rows

    async def empty_files_per_s(self, seconds: float) -> float:
        """Creates EMPTY_FILES in one session, or as many as the time allows."""
        began_s = time.monotonic()
        created = 0

        async def create() -> None:
            nonlocal created
            while created < EMPTY_FILES and time.monotonic() - began_s < seconds:
                created += 1
                await (await self._sftp.open(f"{self._member}.{created}", "wb")).close()

        await asyncio.gather(*(create() for _ in range(IN_FLIGHT)))
        return round(created / (time.monotonic() - began_s))

    @staticmethod
    def _uploads(client: str, put: Callable[[str, int], Awaitable[None]]) -> dict[str, Operation]:
        def upload(size: int, name: str) -> Awaitable[None]:
            return put(f"{client}-{size}-{name}", size)

        return {
            f"{client}: {verb} of {size // 1000} KB": partial(upload, size)
            for size in (SMALL_BYTES, MEDIUM_BYTES)
            for verb in ("put", "overwrite")
        }

    def _serves_newest(self) -> bool:
        found = Client(str(self._cluster.folder / self._member), None).get("/api/v1/sessions?sort=-id&limit=1")
        return found["sessions"][0]["member"] == self._member

    async def _log_in(self) -> tuple[asyncssh.SSHClientConnection, float]:
        for _ in range(MAX_LOGINS):
            began_s = time.monotonic()
            ssh = await asyncssh.connect(
                self._host,
                int(self._port),
                username=self._user["name"],
                client_keys=[self._user["key"]],
                known_hosts=self._cluster.about["known_hosts"],
                config=None,
                agent_path=None,
            )
            took_s = time.monotonic() - began_s
            if self._serves_newest():
                return ssh, took_s
            await self._stack.enter_async_context(ssh)  # it adds to the other member's load
        raise RuntimeError(f"{self._member} serves no session")

    async def _login_s(self, _: str) -> float:
        ssh, took_s = await self._log_in()
        async with ssh:
            return took_s

    async def _stat_beside_s(self, _: str) -> float:
        """Starts a stat while the barrier of another channel is in progress."""
        earlier = asyncio.ensure_future(self._busy.stat("empty"))
        await asyncio.sleep(0.005)
        took_s = await _duration_s(self._sftp.stat, "empty")
        await earlier
        return took_s

    async def _open(self, name: str) -> None:
        await (await self._sftp.open(name)).close()

    async def _put(self, name: str, size: int) -> None:
        async with self._sftp.open(name, "wb") as file:
            await file.write(os.urandom(size))

    async def _put_many(self, name: str) -> None:
        await asyncio.gather(*(self._put(f"{name}.{number}", SMALL_BYTES) for number in range(SIMULTANEOUS)))

    async def _put_and_rename(self, name: str) -> None:
        await self._put(f"{name}.part", SMALL_BYTES)
        await self._sftp.rename(f"{name}.part", name)

    def _run_openssh(self, command: str) -> None:
        self._openssh.stdin.write(f"{command}\n!echo done\n".encode())
        self._openssh.stdin.flush()
        if b"done\n" not in self._openssh.stdout:
            raise RuntimeError(f"sftp failed at {command!r}")

    async def _put_openssh(self, name: str, size: int) -> None:
        self._source.write_bytes(os.urandom(size))
        self._run_openssh(f"put {self._source} {name}")

    async def _put_scp(self, name: str, size: int) -> None:
        self._source.write_bytes(os.urandom(size))
        await asyncssh.scp(self._source, (self._ssh, name))

    async def _put_ftps(self, name: str, size: int) -> None:
        self._ftps.storbinary(f"STOR {name}", io.BytesIO(os.urandom(size)))

    async def _put_https(self, name: str, size: int) -> None:
        login = base64.b64encode(f"{self._user['name']}:{self._user['password']}".encode()).decode()
        self._https.request("PUT", f"/files/{name}", os.urandom(size), {"Authorization": f"Basic {login}"})
        response = self._https.getresponse()
        body = response.read()
        if response.status >= 300:
            raise RuntimeError(f"PUT failed with status {response.status}: {body!r}")


async def _duration_s(operation: Operation, name: str) -> float:
    began_s = time.monotonic()
    result = await operation(name)
    return result if isinstance(result, float) else time.monotonic() - began_s


async def measure(cluster: Cluster, lines: Lines, member: str, options: argparse.Namespace) -> dict[str, float]:
    """Returns one column of the table."""

    async def fastest_s(label: str, operation: Operation, delay_s: float) -> float:
        lines.set_round_trip(delay_s)
        times = []
        for attempt in range(1 if "simultaneous" in label else options.attempts):
            times.append(await _duration_s(operation, f"{member}-{delay_s}-{attempt}"))
        return min(times)

    async with AsyncExitStack() as stack:
        clients = Clients(cluster, member, stack)
        delay_s = options.delay_ms / 1000
        await clients.connect()
        rows = clients.operations(options.clients).items()
        near_s = {label: await fastest_s(label, operation, 0) for label, operation in rows}
        column = {
            label: round((await fastest_s(label, operation, delay_s) - near_s[label]) / delay_s, 1)
            for label, operation in rows
        }
        lines.set_round_trip(0)
        return column | {f"empty files/s, {IN_FLIGHT} in flight": await clients.empty_files_per_s(options.seconds)}


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--delay-ms", type=float, default=50, help="the round trip between members")
    parser.add_argument("--attempts", type=int, default=2, help="how often each operation is measured")
    parser.add_argument("--seconds", type=float, default=5, help=f"the time limit for {EMPTY_FILES} empty files")
    parser.add_argument(
        "--clients",
        nargs="*",
        choices=OTHER_CLIENTS,
        default=OTHER_CLIENTS,
        help="the clients that upload besides asyncssh's SFTP client",
    )
    parser.add_argument("--roles", nargs="+", choices=ROLES, default=ROLES, help="the members that serve the client")
    parser.add_argument("--quota", action="store_true", help="give the user a quota")
    parser.add_argument("--rule", action="store_true", help="add a rule, which matches none of the files")
    parser.add_argument("--no-release", action="store_true", help="measure only this version")


def run(options: argparse.Namespace) -> None:
    columns = {}
    for release in [""] if options.no_release else ["", LATEST]:
        with (
            tempfile.TemporaryDirectory(prefix="raftmft-trips-") as folder,
            distant_cluster(Path(folder), 3, release=release) as (cluster, lines),
        ):
            cluster.run("config", "set", "ftp.routing", "off")
            if options.quota:
                cluster.run("user", "set", "demo", "--quota", "10GiB")
            if options.rule:
                cluster.run("rule", "add", "unused", "--on", "upload", "--names", "*.unused", "--do", "delete")
            leader = cluster.leader()
            cluster.sftp(leader, "mkdir empty\n")
            for role in options.roles:
                member = leader if role == "leader" else min(set(cluster.names) - {leader})
                title = f"{LATEST_VERSION} {role}" if release else role
                columns[title] = asyncio.run(measure(cluster, lines, member, options))
                print(json.dumps({"column": title, **columns[title]}), flush=True)
            if cluster.leader() != leader:
                raise SystemExit("the leader changed during the measurement; repeat it on an idle machine")
    line = ("{:32}" + "{:>16}" * len(columns)).format
    print(line("round trips", *columns), file=sys.stderr)
    for label in columns[options.roles[0]]:
        print(line(label, *(column[label] for column in columns.values())), file=sys.stderr)
