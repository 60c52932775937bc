"""Provides the cluster and the user that `bench` and `drill` run their load against."""

from __future__ import annotations

import json
import os
import pwd
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path

import click

from raftmft.cli.common.client import Client, NotFound
from raftmft.cli.common.output import progress
from raftmft.cli.server.dev import start_limit_s
from raftmft.coordination.routing import SERVING
from raftmft.core.identity.credentials.host_keys import PREVIOUS
from raftmft.errors import ConfigError, RaftmftError
from raftmft.immutable import immutable
from raftmft.interpreter import python_command
from raftmft.node.keys.sshkeys import make_ssh_key
from raftmft.text.addresses import address_of

DEV_GRACE_S = 30.0
"""Added to the time limit of `raftmft dev`, so that it reports its own error first."""
NSS_WRAPPER = "libnss_wrapper.so"


@immutable
class LoadTarget:
    """A cluster and one of its users. `pids` are its node processes, if all of them run on this host."""

    client: Client
    user: str
    key: Path
    known_hosts: Path
    addresses: Sequence[tuple[str, int]]
    pids: Sequence[int] = ()

    def commands(self, cipher: str | None = None) -> list[list[str]]:
        """Returns an ssh command line for each address."""
        prefix = _with_local_user(self.known_hosts.parent)
        return [[*prefix, *_ssh(self, address, cipher)] for address in self.addresses]


@contextmanager
def found_or_started(
    client: Client | None, dev_nodes: int | None, purpose: str, user: str | None = None, key: str | None = None
) -> Iterator[LoadTarget]:
    """Yields the client's cluster, or a temporary one of `dev_nodes`. Without `user`, creates a temporary user."""
    require_ssh()
    with tempfile.TemporaryDirectory(prefix=f"raftmft-{purpose}-") as name:
        folder = Path(name)
        with _dev(folder, dev_nodes) if dev_nodes else _running(client, folder, purpose, user, key) as target:
            yield target


def require_ssh() -> None:
    """Raises ConfigError unless the OpenSSH client is installed."""
    if shutil.which("ssh") is None:
        raise ConfigError("ssh was not found on this host; install the OpenSSH client")
    if not _has_local_user():
        _find_nss_wrapper()


def _has_local_user() -> bool:
    try:
        return bool(pwd.getpwuid(os.getuid()))
    except KeyError:
        return False


def _find_nss_wrapper() -> Path:
    for folder in ("lib/*", "lib64", "lib"):
        if found := next(Path("/usr").glob(f"{folder}/{NSS_WRAPPER}"), None):
            return found
    raise ConfigError(
        f"ssh cannot run as user {os.getuid()}, who is not in /etc/passwd; add that user, or install "
        "nss_wrapper (on Debian, libnss-wrapper)"
    )


def _with_local_user(folder: Path) -> list[str]:
    """Returns a command prefix that gives ssh the passwd entry that it needs. A container's user may have none."""
    if _has_local_user():
        return []
    users = folder / "passwd"
    if not users.exists():
        users.write_text(f"raftmft:x:{os.getuid()}:{os.getgid()}::/nonexistent:/bin/sh\n")
    return ["env", f"LD_PRELOAD={_find_nss_wrapper()}", f"NSS_WRAPPER_PASSWD={users}", "NSS_WRAPPER_GROUP=/etc/group"]


def write_known_hosts(target: LoadTarget) -> None:
    """Writes the cluster's host keys to the target's known_hosts file."""
    lines = [row["line"] for row in target.client.get("/api/v1/hostkeys")["host_keys"] if row["state"] != PREVIOUS]
    target.known_hosts.write_text(
        "".join(f"[{host}]:{port},{host} {line}\n" for host, port in target.addresses for line in lines)
    )


def _ssh(target: LoadTarget, address: tuple[str, int], cipher: str | None) -> list[str]:
    host, port = address
    options = {
        "BatchMode": "yes",
        "IdentitiesOnly": "yes",
        "StrictHostKeyChecking": "yes",
        "UserKnownHostsFile": f'"{target.known_hosts}"',
        "GlobalKnownHostsFile": "/dev/null",
        "LogLevel": "ERROR",
        "ConnectTimeout": "10",
    }
    return [
        "ssh",
        "-F",
        "/dev/null",
        "-i",
        str(target.key),
        "-l",
        target.user,
        "-p",
        str(port),
        *(word for name, value in options.items() for word in ("-o", f"{name}={value}")),
        *(("-c", cipher) if cipher else ()),
        "-s",
        "--",
        host,
        "sftp",
    ]


@contextmanager
def _running(
    client: Client | None, folder: Path, purpose: str, user: str | None, key: str | None
) -> Iterator[LoadTarget]:
    """Yields a cluster that is already running."""
    if client is None:
        raise click.UsageError("no cluster specified; give --data-dir or --admin of a running node, or --dev 3.")
    addresses = [
        (str(member["host"]), int(member["sftp_port"]))
        for member in client.get("/api/v1/members")["members"]
        if member["mode"] in SERVING
    ]
    if not addresses:
        raise RaftmftError("no member accepts sessions; see raftmft status")
    target = LoadTarget(client, user or "", Path(key or folder / "key").absolute(), folder / "known_hosts", addresses)
    write_known_hosts(target)
    if key is not None:
        yield target
        return
    private, public = make_ssh_key()
    target.key.touch(0o600)
    target.key.write_bytes(private)
    # The traffic of a temporary user starts no rules.
    name = client.call("POST", "/api/v1/temporary-users", {"purpose": purpose, "key": public})["name"]
    account = f"/api/v1/users/{name}"
    try:
        if client.get(account)["must_enroll"]:
            client.call("PATCH", account, {"totp_exempt": True})
        yield replace(target, user=name)
    finally:
        try:
            with suppress(NotFound):  # the cluster removes a temporary user who has been idle for long
                client.call("DELETE", account)
        except RaftmftError as error:
            raise RaftmftError(f"{error}; later run raftmft user remove {name}") from None


@contextmanager
def _dev(folder: Path, nodes: int) -> Iterator[LoadTarget]:
    """Runs a local cluster for the duration of the block."""
    about = folder / "cluster" / "cluster.json"
    with open(folder / "dev.log", "wb") as log:
        process = subprocess.Popen(
            python_command("-m", "raftmft", "dev", "--nodes", str(nodes), "--dir", str(about.parent)),
            stdout=log,
            stderr=log,
            start_new_session=True,
        )
    try:
        with progress(f"starting {nodes} nodes"):
            deadline = time.monotonic() + start_limit_s(nodes) + DEV_GRACE_S
            while not about.exists():
                if process.poll() is not None or time.monotonic() > deadline:
                    said = (folder / "dev.log").read_text(errors="replace").strip().splitlines()
                    raise RaftmftError(f"the cluster did not start: {said[-1] if said else 'it printed no error'}")
                time.sleep(0.05)
        table = json.loads(about.read_text())
        yield LoadTarget(
            Client(table["nodes"][0]["data_dir"], None),
            table["users"][0]["name"],
            Path(table["users"][0]["key"]),
            Path(table["known_hosts"]),
            [address_of(node["sftp"]) for node in table["nodes"]],
            [node["pid"] for node in table["nodes"]],
        )
    finally:
        process.terminate()
        process.wait()
