"""Common steps on a cluster of separate hosts (hosts.py): users, uploads, downloads and recovery."""

from __future__ import annotations

import asyncio
import io
import json

import asyncssh

from tests.support.cluster.harness import wait_for
from tests.support.cluster.hosts import Host, Hosts

PASSWORD = "a password for this test only"


def three(hosts: Hosts) -> list[Host]:
    """a, b and c, with the user ann."""
    first = hosts.init("a", "--name", "a")
    hosts.start(first)
    hosts.wait_ready(first)
    made = [first]
    for name in ("b", "c"):
        made.append(hosts.join(name, hosts.token(first)))
    add_user(hosts, first, "ann")
    hosts.start(*made[1:])
    hosts.settle(*made)
    return made


def add_user(hosts: Hosts, host: Host, name: str) -> None:
    done = hosts.run("user", "add", name, "--password-stdin", "--data-dir", str(host.data_dir), input=PASSWORD.encode())
    assert done.returncode == 0, done.stderr.decode()


def sftp_port(host: Host) -> int:
    line = next(
        line for line in (host.data_dir / "raftmft.toml").read_text().splitlines() if line.startswith("sftp_port")
    )
    return int(line.split("=")[1])


def put(host: Host, name: str, data: bytes) -> None:
    asyncio.run(_put(host, name, data))


def put_everywhere(hosts: Hosts, host: Host, name: str, data: bytes) -> None:
    """Returns when all copies are made: an upload waits for a write quorum, and a member that was ready stays so."""
    put(host, name, data)
    wait_for("all copies", lambda: hosts.json(host, "file", "show", f"/ann/{name}")["health"] == "ok")


def get(host: Host, name: str) -> bytes:
    content = io.BytesIO()  # asyncio.run builds the repr of a coroutine's result, which is slow for large bytes
    asyncio.run(_get(host, name, content))
    return content.getvalue()


async def _put(host: Host, name: str, data: bytes) -> None:
    async with (
        asyncssh.connect(
            "127.0.0.1",
            sftp_port(host),
            username="ann",
            password=PASSWORD,
            known_hosts=None,
            config=None,
            client_keys=None,
        ) as connection,
        connection.start_sftp_client() as sftp,
    ):
        async with sftp.open(name, "wb") as file:
            await file.write(data)


async def _get(host: Host, name: str, content: io.BytesIO) -> None:
    async with (
        asyncssh.connect(
            "127.0.0.1",
            sftp_port(host),
            username="ann",
            password=PASSWORD,
            known_hosts=None,
            config=None,
            client_keys=None,
        ) as connection,
        connection.start_sftp_client() as sftp,
    ):
        async with sftp.open(name, "rb") as file:
            content.write(await file.read())


def recover(hosts: Hosts, host: Host, *options: str) -> dict[str, object]:
    done = hosts.run(
        "recover", "--data-dir", str(host.data_dir), "--i-accept-data-loss", "files", "-o", "json", *options
    )
    assert done.returncode == 0, done.stderr.decode()
    return dict(json.loads(done.stdout))


def names(hosts: Hosts, host: Host) -> list[str]:
    return sorted(member["name"] for member in hosts.members(host))


def joined(hosts: Hosts, *members: Host) -> None:
    """Waits until all vote and are ready. While a client writes, some copy is always on its way."""
    hosts.settle(*members, copies=False)
    hosts.wait_ready(*members)
