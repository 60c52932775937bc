"""Sessions of OpenSSH's `sftp` that stay logged in between batches of commands."""

from __future__ import annotations

import os
import re
import secrets
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

from bench.common.servers import Server
from tests.support.cluster.harness import OPENSSH_ALLOCATOR

MIB = 1 << 20

# A session that raftmft relays to another member is opened again, after gossip has had time to report the loads.
LOGIN_ATTEMPTS = 4
LOGIN_PAUSE_S = 0.4

_RELAYED = re.compile(rb"^raftmft_relayed_connections (\d+)", re.MULTILINE)


class Sftp:
    """One session, whose local directory is `local`. `number` selects the server's port."""

    def __init__(self, server: Server, number: int, local: Path, cipher: str = "") -> None:
        self._process = subprocess.Popen(
            ["sftp", "-q", "-b", "-", *server.options(number, cipher), "127.0.0.1"],
            cwd=local,
            env=os.environ | OPENSSH_ALLOCATOR,
            text=True,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )

    def run(self, commands: Sequence[str]) -> None:
        """Runs the commands and waits until all have finished."""
        assert self._process.stdin and self._process.stdout
        with suppress(BrokenPipeError):
            print(*(f"@{command}" for command in [*commands, "lpwd"]), sep="\n", file=self._process.stdin, flush=True)
        if not any(line.startswith("Local working directory") for line in self._process.stdout):
            raise SystemExit(f"sftp failed at {commands[0]}, or later")

    def close(self) -> None:
        """Ends the session, also in the middle of a batch."""
        if self._process.returncode is None:
            self._process.terminate()
            self._process.communicate()


def run_together(opened: Sequence[Sftp], batches: Sequence[Sequence[str]]) -> None:
    """Runs one batch in each session, concurrently."""
    with ThreadPoolExecutor(len(opened)) as threads:
        list(threads.map(Sftp.run, opened, batches))


def _metrics(node: dict[str, str]) -> bytes:
    with build_opener(ProxyHandler({})).open(f"{node['admin']}/metrics", timeout=60) as answer:
        return answer.read()


def relayed(server: Server) -> int:
    """Returns the number of client connections that a raftmft node relays, instead of serving them."""
    if server.cluster is None:
        return 0
    return sum(int(found) for node in server.cluster.about["nodes"] for found in _RELAYED.findall(_metrics(node)))


@contextmanager
def sessions(server: Server, count: int, local: Path, cipher: str = "") -> Iterator[list[Sftp]]:
    """Opens `count` sessions, each in a new remote directory."""
    with ExitStack() as stack:
        opened = []
        for number in range(count):
            for attempts_left in reversed(range(LOGIN_ATTEMPTS)):
                relayed_before, session = relayed(server), Sftp(server, number, local, cipher)
                stack.callback(session.close)
                session.run([f'cd "{server.home}"'])
                if relayed(server) <= relayed_before or not attempts_left:
                    break
                session.close()
                time.sleep(LOGIN_PAUSE_S)
            name = secrets.token_hex(4)
            session.run([f"mkdir {name}", f"cd {name}"])
            opened.append(session)
        if still_relayed := relayed(server):
            print(f"warning: {still_relayed} of {count} sessions are relayed to another node", file=sys.stderr)
        yield opened


def write_new(path: Path, size: int) -> None:
    """Writes a file in which every MiB is unique, so that no server can deduplicate it."""
    block = os.urandom(min(size, MIB))
    with open(path, "wb") as file:
        for _ in range(max(1, size // MIB)):
            file.write(os.urandom(16) + block[16:])
