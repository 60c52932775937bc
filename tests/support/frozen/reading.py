"""Reads what a node contains. The script that freezes a release and the tests that open it use the same code."""

from __future__ import annotations

import asyncio
import hashlib
import stat
import tarfile
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import asyncssh
import requests

from raftmft.cli.common.client import Client
from raftmft.node.host.settings import load
from tests.support.cluster.hosts import Host, Hosts

PASSWORD = "frozen tëst password"
"""Of all users and links, and the passphrase of the backups. Existing archives need it, so it cannot change."""
KEY_USER = "bob"
"""Logs in with a key. All other users have the password."""
MIB = 1 << 20
SAMPLED_ABOVE_BYTES = 8 * MIB
"""Of a larger file, which is mostly a hole, only the first and the last MiB are read."""


def digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()


def unpack(path: Path, folder: Path) -> None:
    with tarfile.open(path) as archive:
        archive.extraction_filter = getattr(tarfile, "tar_filter", None)  # Python 3.11.2 has no filters
        archive.extractall(folder)


class Node:
    """Clients of one node. `hosts.folder` has the key of KEY_USER."""

    def __init__(self, hosts: Hosts, host: Host, host_key: str = "") -> None:
        self.hosts = hosts
        self.host = host
        self.host_key = host_key
        self.settings = load(host.data_dir)

    def run(self, *words: str, input: bytes | None = None) -> bytes:
        """Runs a command, which must succeed, and returns its output."""
        done = self.hosts.run(*words, "--data-dir", str(self.host.data_dir), input=input)
        assert done.returncode == 0, (words, done.stdout, done.stderr)
        return done.stdout

    def get(self, route: str) -> Any:
        return Client(str(self.host.data_dir), None).get(f"/api/v1/{route}")

    def https(self, method: str, path: str, user: str, password: str, **options: Any) -> requests.Response:
        (ca := self.hosts.folder / "https-ca.crt").write_text(self.get("https")["ca"])
        with requests.Session() as session:
            session.trust_env = False
            url = f"https://127.0.0.1:{self.settings.https_port}{path}"
            login = (user.encode(), password.encode())
            response = session.request(method, url, auth=login, verify=str(ca), timeout=60, **options)
        assert response.ok, (path, response.status_code, response.text)
        return response

    def sftp[T](self, user: str, action: Callable[[asyncssh.SFTPClient], Awaitable[T]]) -> T:
        """Runs an action in a new session, after verifying the host key."""

        async def session() -> T:
            async with (
                asyncssh.connect(
                    "127.0.0.1",
                    self.settings.sftp_port,
                    username=user,
                    password=None if user == KEY_USER else PASSWORD,
                    client_keys=[self.hosts.folder / "client.key"] if user == KEY_USER else None,
                    known_hosts=([asyncssh.import_public_key(self.host_key)], [], []),
                    agent_path=None,
                    config=None,
                ) as connection,
                connection.start_sftp_client(path_errors="surrogateescape") as client,
            ):
                return await action(client)

        return asyncio.run(session())

    def put(self, user: str, files: dict[str, bytes]) -> None:
        async def upload(client: asyncssh.SFTPClient) -> None:
            for path, data in files.items():
                async with client.open(path, "wb") as file:
                    await file.write(data)

        self.sftp(user, upload)

    def files(self, user: str, *, content: bool = True) -> dict[str, dict[str, Any]]:
        """Describes everything that a user sees, by path."""
        return self.sftp(user, lambda client: _walk(client, "", content))


async def _walk(client: asyncssh.SFTPClient, directory: str, content: bool) -> dict[str, dict[str, Any]]:
    found: dict[str, dict[str, Any]] = {}
    for entry in await client.readdir(directory or "/"):
        if entry.filename in (".", ".."):
            continue
        path = f"{directory}/{entry.filename}"
        mode = entry.attrs.permissions
        found[path] = {"mode": stat.filemode(mode), "mtime": entry.attrs.mtime}
        if stat.S_ISDIR(mode):
            found |= await _walk(client, path, content)
        elif stat.S_ISLNK(mode):
            found[path]["target"] = await client.readlink(path)
        else:
            found[path]["size"] = entry.attrs.size
            if content:
                found[path]["sha256"] = await read_digest(client, path, entry.attrs.size)
    return found


async def read_digest(client: asyncssh.SFTPClient, path: str, size: int = 0) -> str:
    async with client.open(path, "rb") as file:
        if size > SAMPLED_ABOVE_BYTES:
            return digest(await file.read(MIB, 0) + await file.read(MIB, size - MIB))
        return digest(await file.read())
