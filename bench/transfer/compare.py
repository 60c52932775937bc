"""How fast is raftmft beside what people run instead: OpenSSH's sshd, alone and over a GlusterFS mount?

    ./scripts/bench [--dir DISK] [--rounds 5] [--only WORDS ...] [--scale 0.2]

Each row is measured on raftmft and on its peer in turns, and medians are given. The client is OpenSSH's `sftp`, logged
in before the clock starts, with the cipher that it chooses by itself unless the row names one. No two uploads have the
same bytes. Small files are put with fsync; large ones without, which spares only the peers theirs. CPU is that of all
server processes. Prints a table on standard error, JSON on standard output.
"""

from __future__ import annotations

import argparse
import asyncio
import filecmp
import json
import os
import secrets
import shlex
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

from bench import commit, floor, servers
from bench.servers import Server
from raftmft.bench.cpu import cpu_s
from raftmft.bench.session import Session

MIB, SMALL, GCM = 1 << 20, 4096, "aes128-gcm@openssh.com"


class Figure(NamedTuple):
    """So many units a second, and the servers' CPU milliseconds for each."""

    per_s: float
    cpu_ms: float


Figures = dict[str, Figure]
"""By what was done."""


class Sftp:
    """One session of OpenSSH's client."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process

    def run(self, commands: list[str]) -> None:
        """Returns when all are done."""
        assert self._process.stdin and self._process.stdout
        print(*(f"@{command}" for command in [*commands, "lpwd"]), sep="\n", file=self._process.stdin, flush=True)
        if not any(line.startswith("Local working directory") for line in self._process.stdout):
            raise SystemExit(f"sftp failed at {commands[0]}, or later")


@contextmanager
def sessions(server: Server, count: int, local: Path, cipher: str = "") -> Iterator[list[Sftp]]:
    """Each stands in a new folder."""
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
    """Nobody pays for what the one before left unwritten."""
    subprocess.run(["sync", "--file-system", server.key], check=True)  # the key lies on the servers' disk
    cpu, began = cpu_s(server.pids), time.perf_counter()
    work()
    return Figure(units / (time.perf_counter() - began), 1e3 * (cpu_s(server.pids) - cpu) / units)


def write_new(path: Path, size: int) -> None:
    """A file of which no server has any mebibyte."""
    block = os.urandom(min(size, MIB))
    with open(path, "wb") as file:
        for _ in range(max(1, size // MIB)):
            file.write(os.urandom(16) + block[16:])


def transfers(server: Server, local: Path, scale: float, *, count: int, is_small: bool, cipher: str = "") -> Figures:
    """Files go in and come out again, through `count` sessions at once."""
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
        raise SystemExit("other bytes came back")
    return found


def listing(server: Server, local: Path, scale: float) -> Figures:
    """`ls -l` of a thousand names."""
    with sessions(server, 1, local) as (session,):
        session.run([f"mkdir name-{number}" for number in range(int(1000 * scale))])
        return {"listings": timed(server, 40, lambda: session.run(["ls -l"] * 40))}


def first_bytes(server: Server, local: Path, scale: float) -> Figures:
    """From OPEN until the first 4 KiB are there."""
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
    """`lftp mirror -R` of 2,000 files in 200 folders."""
    count = int(2000 * scale)
    for number in range(count):
        (local / str(number // 10)).mkdir(exist_ok=True)
        write_new(local / str(number // 10) / str(number), SMALL)
    script = (f'set sftp:connect-program "ssh {shlex.join(server.options())}"; set net:max-retries 1; '
              f'open -u {server.user}, sftp://127.0.0.1; cd "{server.home}"; mirror -R . {secrets.token_hex(4)}')
    return {"files": timed(server, count, lambda: subprocess.run(["lftp", "-c", script], cwd=local, check=True))}


def idle(server: Server, local: Path, scale: float) -> Figures:
    """What one of three hosts spends on doing nothing: 10 ms a second are 1 % of a core."""
    return {"seconds": Figure(1, timed(server, 3 * 4 * scale, lambda: time.sleep(4 * scale)).cpu_ms)}


def commits(subject: list[commit.Handle] | Path, local: Path, scale: float) -> Figures:
    """One command at a time from the leader, by the median."""
    if isinstance(subject, Path):
        p50_s, each_s = floor.commits(subject, int(2000 * scale))
        return {"commits": Figure(1 / p50_s, 1e3 * each_s)}
    leader = next(member for member in subject if member.ask("look")["role"] == "leader")
    pids = [member.process.pid for member in subject]
    cpu, done = cpu_s(pids), leader.ask("load", proposers=1, seconds=2 * scale, kind="command")
    return {"commits": Figure(1e3 / done["p50_ms"], 1e3 * (cpu_s(pids) - cpu) / done["count"])}


@contextmanager
def _members(folder: Path) -> Iterator[list[commit.Handle]]:
    folder.mkdir()
    members = commit.three_members(folder)
    try:
        yield members
    finally:
        commit.stop(members)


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
"""(raftmft, its peer) -> what is measured on both; x8: by eight sessions at once."""


def compare(measure: Callable[[Any, Path, float], Figures], pair: list[Any], rounds: int,
            scale: float) -> Iterator[tuple[str, Figure, Figure]]:
    """The medians of both. The client's own files lie in memory."""
    seen: tuple[list[Figures], list[Figures]] = [], []
    for number in range(rounds):
        for side in (number % 2, 1 - number % 2):
            with tempfile.TemporaryDirectory(dir="/dev/shm") as local:
                seen[side].append(measure(pair[side], Path(local), scale))
    for what in seen[0][0]:
        ours, theirs = (Figure(*map(statistics.median, zip(*(each[what] for each in side), strict=True)))
                        for side in seen)
        yield what, ours, theirs


def main() -> None:
    """Only the two that are compared run at a time."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--dir", type=Path, help="where the servers keep their files: a real disk with 30 GB free")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--only", nargs="+", default=[""], metavar="WORDS", help='rows to measure, as "sshd: ls"')
    parser.add_argument("--scale", type=float, default=1.0, help="of the numbers and sizes of files")
    options, rows = parser.parse_args(), []
    for (ours, peer), measures in ROWS.items():
        chosen = [name for name in measures if any(words in f"{ours}, {peer}: {name}" for words in options.only)]
        if not chosen:
            continue
        print(f"\n{f'{ours} beside {peer}':26}{'a second':>9}{'peer':>9}{'times':>7}"
              f"{'CPU ms':>11}{'peer':>8}{'times':>7}", file=sys.stderr)
        with (tempfile.TemporaryDirectory(dir=options.dir) as folder, SUBJECTS[ours](Path(folder, "ours")) as one,
              SUBJECTS[peer](Path(folder, "peer")) as other):
            for name in chosen:
                for what, a, b in compare(measures[name], [one, other], options.rounds, options.scale):
                    rows.append({"subject": ours, "peer": peer, "row": name, "what": what, "ours": a._asdict(),
                                 "theirs": b._asdict()})
                    cpu = f"{a.cpu_ms / b.cpu_ms:.2f}" if b.cpu_ms else "-"
                    print(f"{f'{name}: {what}':26}{a.per_s:9.0f}{b.per_s:9.0f}{a.per_s / b.per_s:7.2f}{a.cpu_ms:11.2f}"
                          f"{b.cpu_ms:8.2f}{cpu:>7}", file=sys.stderr)
    if not rows:
        parser.error("no row has such words; leave out --only to see all")
    print(json.dumps({"rounds": options.rounds, "scale": options.scale, "rows": rows}))


if __name__ == "__main__":
    main()
