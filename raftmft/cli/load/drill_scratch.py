"""Restores a backup into a scratch node on loopback, by running the real commands."""

from __future__ import annotations

import json
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from raftmft.cli.common.client import Client
from raftmft.cli.server.dev import reserve_ports
from raftmft.errors import RaftmftError
from raftmft.immutable import immutable
from raftmft.interpreter import python_command
from raftmft.node.host.families import loopback

RAFTMFT = python_command("-m", "raftmft")
PORT_OPTIONS = "--sftp-port", "--peer-port", "--gossip-port", "--admin-port"
START_LIMIT_S = 1800.0
"""At its first start, the node unpacks the whole state."""
POLL_S = 0.1


@immutable
class Scratch:
    """A scratch node that serves clients. `restored` is the JSON output of `raftmft restore`."""

    client: Client
    data_dir: Path
    address: tuple[str, int]
    restored: dict[str, Any]


@contextmanager
def scratch_node(folder: Path, restore_options: Sequence[str]) -> Iterator[Scratch]:
    """Restores a node below `folder`, and runs it for the duration of the block. Raises RaftmftError.

    The node is paused like every restored cluster, so it runs no rules, and sends nothing to syslog or backup targets.
    """
    data_dir = folder / "data"
    log = folder / "node.log"
    with ExitStack() as reservations:
        ports = reserve_ports(len(PORT_OPTIONS), reservations)
        restored = json.loads(
            run(
                "restore",
                *restore_options,
                f"--data-dir={data_dir}",
                f"--advertise={loopback()}",
                f"--listen={loopback()}",
                *(f"{option}={port}" for option, port in zip(PORT_OPTIONS, ports, strict=True)),
                "--output=json",
            )
        )
        command = [*RAFTMFT, "node", f"--data-dir={data_dir}"]
        with open(log, "wb") as output, subprocess.Popen(command, stdout=output, stderr=output) as node:
            try:
                client = Client(str(data_dir), None)
                _wait_until_serving(client, node, log)
                if client.get("/api/v1/status")["paused"] is None:
                    raise RaftmftError("the restored cluster is not paused; this is a bug, please report it")
                client.call("PUT", "/api/v1/config/proxy.trusted", {"value": ""})  # it has no load balancer
                yield Scratch(client, data_dir, (loopback(), ports[0]), restored)
            finally:
                node.terminate()


def run(*words: str) -> str:
    """Runs a raftmft command, and returns its output. Raises RaftmftError with its error."""
    done = subprocess.run([*RAFTMFT, *words], capture_output=True, text=True, stdin=subprocess.DEVNULL)
    if done.returncode:
        raise RaftmftError(f"{words[0]} failed: {done.stderr.strip().removeprefix('raftmft: ')}")
    return done.stdout


def _wait_until_serving(client: Client, node: subprocess.Popen[bytes], log: Path) -> None:
    deadline = time.monotonic() + START_LIMIT_S
    while node.poll() is None:
        try:
            client.call("GET", "/servingz")
            return
        except RaftmftError as error:
            if time.monotonic() > deadline:
                raise RaftmftError(f"the restored node does not serve after {START_LIMIT_S:g} s: {error}") from None
        time.sleep(POLL_S)
    said = log.read_text(errors="replace").strip().splitlines()
    raise RaftmftError(f"the restored node did not start: {said[-1] if said else 'it printed no error'}")
