"""Compares raftmft with OpenSSH's sshd, on a local disk and on a GlusterFS mount.

Each row is measured on raftmft and on its peer in alternating rounds, and the figures are medians. The client is
OpenSSH's `sftp`, which logs in before timing starts and chooses its own cipher unless the row names one. Every upload
has unique content. Small files are uploaded with fsync. Large files are not, which benefits only the peers, because
raftmft always syncs. CPU time is the sum of all server processes.

The GlusterFS rows require root. As root, GlusterFS and lftp are installed if a selected row needs them.
"""

from __future__ import annotations

import argparse
import asyncio
import filecmp
import json
import os
import secrets
import shlex
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from bench.common import servers
from bench.common.servers import Server
from bench.raft import minimal_commit
from bench.raft.members import Handle, stop, three_members
from raftmft.bench.cpu import cpu_s
from raftmft.bench.session import Session

MIB, SMALL, GCM = 1 << 20, 4096, "aes128-gcm@openssh.com"


class Figure(NamedTuple):
    """A rate in units per second, and the servers' CPU milliseconds per unit."""

    per_s: float
    cpu_ms: float


Figures = dict[str, Figure]
"""Maps the name of an operation to its figure."""


class Sftp:
    """One session of OpenSSH's client."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process

    def run(self, commands: list[str]) -> None:
        """Runs the commands and waits until all have finished."""
        assert self._process.stdin and self._process.stdout
        print(*(f"@{command}" for command in [*commands, "lpwd"]), sep="\n", file=self._process.stdin, flush=True)
        if not any(line.startswith("Local working directory") for line in self._process.stdout):
            raise SystemExit(f"sftp failed at {commands[0]}, or later")


@contextmanager
def sessions(server: Server, count: int, local: Path, cipher: str = "") -> Iterator[list[Sftp]]:
    """Opens `count` sessions, each in a new remote directory."""
    with ExitStack() as stack:
        opened = []
        for number in range(count):
            opened.append(Sftp(stack.enter_context(subprocess.Popen(
                ["sftp", "-q", "-b", "-", *server.options(number, cipher), "127.0.0.1"], cwd=local, text=True,
                stdin=subprocess.PIPE, stdout=subprocess.PIPE))))
            name = secrets.token_hex(4)
            opened[-1].run([f'cd "{server.home}"', f"mkdir {name}", f"cd {name}"])
        yield opened


def timed(server: Server, units: float, work: Callable[[], object]) -> Figure:
    """Times the work. The disk is synced first, so that earlier unwritten data does not slow it down."""
    subprocess.run(["sync", "--file-system", server.key], check=True)  # the key is on the servers' disk
    cpu, began = cpu_s(server.pids), time.perf_counter()
    work()
    return Figure(units / (time.perf_counter() - began), 1e3 * (cpu_s(server.pids) - cpu) / units)


def write_new(path: Path, size: int) -> None:
    """Writes a file in which every MiB is unique, so that no server can deduplicate it."""
    block = os.urandom(min(size, MIB))
    with open(path, "wb") as file:
        for _ in range(max(1, size // MIB)):
            file.write(os.urandom(16) + block[16:])


def transfers(server: Server, local: Path, scale: float, *, count: int, is_small: bool, cipher: str = "") -> Figures:
    """Uploads files and downloads them again, with `count` concurrent sessions."""
    each = max(1, int((400 if count == 1 else 100) * scale)) if is_small else 1
    size = SMALL if is_small else max(1, int(256 * scale / count)) * MIB
    names = [[f"{session}-{number}" for number in range(each)] for session in range(count)]
    for name in sum(names, []):
        write_new(local / name, size)
    units, unit = (count * each, "files") if is_small else (count * size / 1e6, "MB")
    with sessions(server, count, local, cipher) as opened, ThreadPoolExecutor(count) as threads:
        def of_all(command: str) -> Figure:
            batches = [[command.format(name) for name in own] for own in names]
            return timed(server, units, lambda: list(threads.map(Sftp.run, opened, batches)))

        found = {f"put, {unit}": of_all("put -f {}" if is_small else "put {}"), f"get, {unit}": of_all("get {0} {0}.2")}
    if not all(filecmp.cmp(local / name, local / f"{name}.2", shallow=False) for name in sum(names, [])):
        raise SystemExit("a downloaded file differs from the uploaded one")
    return found


def listing(server: Server, local: Path, scale: float) -> Figures:
    """Measures `ls -l` of a thousand names."""
    with sessions(server, 1, local) as (session,):
        session.run([f"mkdir name-{number}" for number in range(int(1000 * scale))])
        return {"listings": timed(server, 40, lambda: session.run(["ls -l"] * 40))}


def first_bytes(server: Server, local: Path, scale: float) -> Figures:
    """Measures the time from OPEN until the first 4 KiB have arrived."""
    async def main() -> Figure:
        took: list[float] = []
        session = await Session.open(["ssh", *server.options(), "-s", "127.0.0.1", "sftp"], lambda name, seconds, _: (
            took.append(seconds) if name in ("open to read", "read") else None))
        path, count = f"{server.home}/{secrets.token_hex(4)}", int(500 * scale)
        stored, cpu = await session.put(path, SMALL), cpu_s(server.pids)
        for _ in range(count):
            await session.get(path, stored)
        found = Figure(count / sum(took), 1e3 * (cpu_s(server.pids) - cpu) / count)
        await session.close()
        return found

    return {"opens": asyncio.run(main())}


def mirror(server: Server, local: Path, scale: float) -> Figures:
    """Measures `lftp mirror -R` of 2,000 files in 200 directories."""
    count = int(2000 * scale)
    for number in range(count):
        (local / str(number // 10)).mkdir(exist_ok=True)
        write_new(local / str(number // 10) / str(number), SMALL)
    script = (f'set sftp:connect-program "ssh {shlex.join(server.options())}"; set net:max-retries 1; '
              f'open -u {server.user}, sftp://127.0.0.1; cd "{server.home}"; mirror -R . {secrets.token_hex(4)}')
    return {"files": timed(server, count, lambda: subprocess.run(["lftp", "-c", script], cwd=local, check=True))}


def idle(server: Server, local: Path, scale: float) -> Figures:
    """Measures the idle CPU time of one of three hosts. 10 ms per second is 1% of a core."""
    return {"seconds": Figure(1, timed(server, 3 * 4 * scale, lambda: time.sleep(4 * scale)).cpu_ms)}


def commits(subject: list[Handle] | Path, local: Path, scale: float) -> Figures:
    """Measures the median latency of one command at a time on the leader."""
    if isinstance(subject, Path):
        p50_s, each_s = minimal_commit.commits(subject, int(2000 * scale))
        return {"commits": Figure(1 / p50_s, 1e3 * each_s)}
    leader = next(member for member in subject if member.ask("look")["role"] == "leader")
    pids = [member.process.pid for member in subject]
    cpu, done = cpu_s(pids), leader.ask("load", proposers=1, seconds=2 * scale, kind="command")
    return {"commits": Figure(1e3 / done["p50_ms"], 1e3 * (cpu_s(pids) - cpu) / done["count"])}


@contextmanager
def _members(folder: Path) -> Iterator[list[Handle]]:
    folder.mkdir()
    members = three_members(folder)
    try:
        yield members
    finally:
        stop(members)


@contextmanager
def _folder(folder: Path) -> Iterator[Path]:
    folder.mkdir()
    yield folder


SUBJECTS: dict[str, Callable[[Path], Any]] = {
    "1 node": partial(servers.raftmft, nodes=1), "3 nodes": partial(servers.raftmft, nodes=3), "sshd": servers.sshd,
    "gluster": servers.gluster, "3 members": _members, "floor": _folder}
small, large = partial(transfers, is_small=True), partial(transfers, is_small=False)
ROWS: dict[tuple[str, str], dict[str, Callable[[Any, Path, float], Figures]]] = {
    ("3 nodes", "gluster"): {
        "idle": idle, "4 KiB x1": partial(small, count=1), "4 KiB x8": partial(small, count=8),
        "large x1": partial(large, count=1), "large x8": partial(large, count=8)},
    ("1 node", "sshd"): {
        "4 KiB x8": partial(small, count=8), "ls": listing, "first 4 KiB": first_bytes,
        "large x1": partial(large, count=1), "GCM x1": partial(large, count=1, cipher=GCM),
        "GCM x8": partial(large, count=8, cipher=GCM)},
    ("3 nodes", "sshd"): {"lftp mirror": mirror},
    ("3 members", "floor"): {"one at a time": commits},
}
"""Maps (raftmft setup, peer) to the rows that are measured on both."""


def compare(measure: Callable[[Any, Path, float], Figures], pair: list[Any], rounds: int,
            scale: float) -> Iterator[tuple[str, Figure, Figure]]:
    """Yields the medians of both sides. The client's local files are kept in memory."""
    seen: tuple[list[Figures], list[Figures]] = [], []
    for number in range(rounds):
        for side in (number % 2, 1 - number % 2):
            with tempfile.TemporaryDirectory(dir="/dev/shm") as local:
                seen[side].append(measure(pair[side], Path(local), scale))
    for what in seen[0][0]:
        ours, theirs = (Figure(*map(statistics.median, zip(*(each[what] for each in side), strict=True)))
                        for side in seen)
        yield what, ours, theirs


def row_names() -> list[str]:
    """Returns the names that --only is matched against."""
    return [f"{ours}, {peer}: {name}" for (ours, peer), measures in ROWS.items() for name in measures]


def require(program: str, package: str) -> None:
    """Installs the Debian package if the program is missing. Without root, exits and names the package instead."""
    if shutil.which(program, path=f"{os.environ['PATH']}:/usr/sbin"):
        return
    if os.getuid() != 0:
        raise SystemExit(f"{program} is missing: install {package}, or select other rows with --only")
    print(f"installing: {package}", file=sys.stderr)
    for arguments in (["update"], ["install", "-y", "--no-install-recommends", package]):
        subprocess.run(["apt-get", "-qq", *arguments], env={**os.environ, "DEBIAN_FRONTEND": "noninteractive"},
                       stdout=subprocess.DEVNULL, check=True)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.epilog = "\n  ".join(["rows (x8 means eight concurrent sessions):", *row_names()])
    parser.add_argument("--dir", type=Path, help="directory for the data, on a real disk with 30 GB free")
    parser.add_argument("--rounds", type=int, default=5, help="number of rounds")
    parser.add_argument("--only", nargs="+", default=[""], metavar="WORDS",
                        help='run only rows that contain one of these, such as "sshd: ls"')
    parser.add_argument("--scale", type=float, default=1.0, help="multiplier for the number and size of files")


def run(options: argparse.Namespace) -> None:
    rows = []
    selection = {(ours, peer): [name for name in measures
                                if any(words in f"{ours}, {peer}: {name}" for words in options.only)]
                 for (ours, peer), measures in ROWS.items()}
    if not any(selection.values()):
        print("No row matches --only. The rows are:", *row_names(), sep="\n  ", file=sys.stderr)
        raise SystemExit(2)
    if selection["3 nodes", "gluster"]:
        require("glusterd", package="glusterfs-server")
    if selection["3 nodes", "sshd"]:
        require("lftp", package="lftp")
    for (ours, peer), chosen in selection.items():
        if not chosen:
            continue
        print(f"\n{f'{ours} vs. {peer}':26}{'per s':>9}{'peer':>9}{'times':>7}"
              f"{'CPU ms':>11}{'peer':>8}{'times':>7}", file=sys.stderr)
        with (tempfile.TemporaryDirectory(dir=options.dir) as folder, SUBJECTS[ours](Path(folder, "ours")) as one,
              SUBJECTS[peer](Path(folder, "peer")) as other):
            for name in chosen:
                for what, a, b in compare(ROWS[ours, peer][name], [one, other], options.rounds, options.scale):
                    rows.append({"subject": ours, "peer": peer, "row": name, "what": what, "ours": a._asdict(),
                                 "theirs": b._asdict()})
                    cpu = f"{a.cpu_ms / b.cpu_ms:.2f}" if b.cpu_ms else "-"
                    print(f"{f'{name}: {what}':26}{a.per_s:9.0f}{b.per_s:9.0f}{a.per_s / b.per_s:7.2f}{a.cpu_ms:11.2f}"
                          f"{b.cpu_ms:8.2f}{cpu:>7}", file=sys.stderr)
    print(json.dumps({"rounds": options.rounds, "scale": options.scale, "rows": rows}))
