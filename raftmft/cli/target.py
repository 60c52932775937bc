"""The cluster that `bench` and `drill` put their load on, and a user there."""

from __future__ import annotations

import json
import secrets
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import click

from raftmft.cli.client import Client
from raftmft.cli.output import progress
from raftmft.coordination.routing import SERVING
from raftmft.core.identity.credentials.host_keys import PREVIOUS
from raftmft.errors import ConfigError, RaftmftError
from raftmft.interpreter import python_command
from raftmft.node.keys.sshkeys import make_ssh_key

DEV_LIMIT_S = 90.0


@dataclass(frozen=True, slots=True)
class Target:
    """A cluster and a user there. `pids`: its nodes, if all of them run on this host."""

    client: Client
    user: str
    key: Path
    known_hosts: Path
    addresses: Sequence[tuple[str, int]]
    pids: Sequence[int] = ()

    def commands(self, cipher: str | None = None) -> list[list[str]]:
        """A command line of ssh for each address."""
        return [_ssh(self, address, cipher) for address in self.addresses]


@contextmanager
def found_or_started(client: Client | None, dev_nodes: int | None, purpose: str, user: str | None = None,
                     key: str | None = None) -> Iterator[Target]:
    """The client's cluster, or one of `dev_nodes` for the block. Without `user` one is made for the block, too."""
    if shutil.which("ssh") is None:
        raise ConfigError("there is no ssh on this host; install OpenSSH's client")
    with tempfile.TemporaryDirectory(prefix=f"raftmft-{purpose}-") as name:
        folder = Path(name)
        with _dev(folder, dev_nodes) if dev_nodes else _running(client, folder, purpose, user, key) as target:
            yield target


def write_known_hosts(target: Target) -> None:
    """Fills its file of host keys."""
    lines = [row["line"] for row in target.client.get("/api/v1/hostkeys")["host_keys"] if row["state"] != PREVIOUS]
    target.known_hosts.write_text("".join(
        f"[{host}]:{port},{host} {line}\n" for host, port in target.addresses for line in lines))


def _ssh(target: Target, address: tuple[str, int], cipher: str | None) -> list[str]:
    host, port = address
    options = {"BatchMode": "yes", "IdentitiesOnly": "yes", "StrictHostKeyChecking": "yes",
               "UserKnownHostsFile": f'"{target.known_hosts}"', "GlobalKnownHostsFile": "/dev/null",
               "LogLevel": "ERROR", "ConnectTimeout": "10"}
    return ["ssh", "-F", "/dev/null", "-i", str(target.key), "-l", target.user, "-p", str(port),
            *(word for name, value in options.items() for word in ("-o", f"{name}={value}")),
            *(("-c", cipher) if cipher else ()), "-s", "--", host, "sftp"]


@contextmanager
def _running(client: Client | None, folder: Path, purpose: str, user: str | None, key: str | None) -> Iterator[Target]:
    """A cluster that runs already."""
    if client is None:
        raise click.UsageError("which cluster? Give --data-dir or --admin of a running node, or --dev 3.")
    addresses = [(str(member["host"]), int(member["sftp_port"])) for member in client.get("/api/v1/members")["members"]
                 if member["mode"] in SERVING]
    if not addresses:
        raise RaftmftError("no member takes sessions; see raftmft status")
    target = Target(client, user or f"{purpose}-{secrets.token_hex(4)}", Path(key or folder / "key").absolute(),
                    folder / "known_hosts", addresses)
    write_known_hosts(target)
    if key is not None:
        yield target
        return
    private, public = make_ssh_key()
    target.key.touch(0o600)
    target.key.write_bytes(private)
    client.call("POST", "/api/v1/users", {"name": target.user, "keys": [public]})
    try:
        yield target
    finally:
        try:
            client.call("DELETE", f"/api/v1/users/{target.user}")
        except RaftmftError as trouble:
            raise RaftmftError(f"{trouble}; later run raftmft user remove {target.user}") from None


@contextmanager
def _dev(folder: Path, nodes: int) -> Iterator[Target]:
    """A cluster on this host, for as long as it is needed."""
    about = folder / "cluster" / "cluster.json"
    with open(folder / "dev.log", "wb") as log:
        process = subprocess.Popen(python_command("-m", "raftmft", "dev", "--nodes", str(nodes), "--dir",
                                                  str(about.parent)), stdout=log, stderr=log, start_new_session=True)
    try:
        with progress(f"starting {nodes} nodes"):
            deadline = time.monotonic() + DEV_LIMIT_S
            while not about.exists():
                if process.poll() is not None or time.monotonic() > deadline:
                    said = (folder / "dev.log").read_text(errors="replace").strip().splitlines()
                    raise RaftmftError(f"the cluster did not start: {said[-1] if said else 'it said nothing'}")
                time.sleep(0.05)
        table = json.loads(about.read_text())
        yield Target(Client(table["nodes"][0]["data_dir"], None), table["users"][0]["name"],
                     Path(table["users"][0]["key"]), Path(table["known_hosts"]),
                     [(host, int(port)) for host, _, port in (node["sftp"].rpartition(":") for node in table["nodes"])],
                     [node["pid"] for node in table["nodes"]])
    finally:
        process.terminate()
        process.wait()
