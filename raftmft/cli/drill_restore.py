"""The restore-backup drill: runs the real commands to restore a backup into a scratch cluster on loopback."""

from __future__ import annotations

import asyncio
import subprocess
import tempfile
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from raftmft.bench.session import Session
from raftmft.cli.backup import CREATE_LIMIT_S, fetch
from raftmft.cli.client import Client
from raftmft.cli.dev import LOOPBACK, free_ports
from raftmft.cli.status import wait_for
from raftmft.cli.target import Target, write_known_hosts
from raftmft.errors import RaftmftError
from raftmft.interpreter import python_command
from raftmft.text.display import counted

RAFTMFT = python_command("-m", "raftmft")
PORT_OPTIONS = "--sftp-port", "--peer-port", "--gossip-port", "--admin-port"


def try_restore(target: Target, files: Mapping[str, int], options: Sequence[str], note: Callable[[str], None]) -> None:
    """Creates and restores a backup. Raises RaftmftError unless the result has these files with these sizes."""
    with tempfile.TemporaryDirectory(prefix="raftmft-") as name:
        backup, data_dir, known_hosts = (Path(name, part) for part in ("backup", "data", "known_hosts"))
        made = target.client.call("POST", "/api/v1/backups", timeout_s=CREATE_LIMIT_S)
        fetch(target.client, made, backup, lambda _: None)
        _run("backup", "verify", str(backup))
        note(f"a backup as of entry {made['index']} was created and verified")
        ports = free_ports(len(PORT_OPTIONS))
        _run("restore", str(backup), f"--data-dir={data_dir}", f"--advertise={LOOPBACK}", f"--listen={LOOPBACK}",
             *(f"{option}={port}" for option, port in zip(PORT_OPTIONS, ports, strict=True)),
             *(options or ["--new-host-key"]))
        note("the backup was restored " + ("with the key export" if options else "without a key export or secrets"))
        with subprocess.Popen([*RAFTMFT, "node", f"--data-dir={data_dir}"], stderr=subprocess.DEVNULL) as node:
            try:
                scratch = replace(target, client=Client(str(data_dir), None), known_hosts=known_hosts,
                                  addresses=[(LOOPBACK, ports[0])])
                wait_for(scratch.client, "/servingz", CREATE_LIMIT_S)
                scratch.client.call("PUT", "/api/v1/config/proxy.trusted", {"value": ""})  # it has no load balancer
                write_known_hosts(scratch)
                missing = asyncio.run(_missing(scratch, files))
            finally:
                node.terminate()
    if missing:
        raise RaftmftError(f"the restored cluster lacks {counted(len(missing), 'file')}, such as {missing[0]}")
    note(f"the restored cluster accepts logins and lists the {counted(len(files), 'earlier upload')}")


async def _missing(scratch: Target, files: Mapping[str, int]) -> list[str]:
    session = await Session.open(scratch.commands()[0], lambda *_: None)
    try:
        return [path for path, size in files.items() if await session.size(path) != size]
    finally:
        await session.close()


def _run(*words: str) -> None:
    done = subprocess.run([*RAFTMFT, *words], capture_output=True, text=True, stdin=subprocess.DEVNULL)
    if done.returncode:
        raise RaftmftError(f"{words[0]} failed: {done.stderr.strip().removeprefix('raftmft: ')}")
