"""The workloads of the benchmark `compare`.

A workload is a context manager. It prepares one subject, and yields a function that measures one round on it.
"""

from __future__ import annotations

import asyncio
import filecmp
import secrets
import shlex
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from itertools import cycle, islice
from pathlib import Path
from typing import Any, NamedTuple

from bench.common import processes
from bench.common.servers import Server
from bench.common.sftp import MIB, Sftp, run_together, sessions, write_new
from bench.raft import minimal_commit
from bench.raft.members import Handle
from raftmft.bench.cpu import cpu_s
from raftmft.bench.session import Session

SMALL = 4096
LARGE_MIB = 128
ROUND_S = 1.5
"""How long small files are transferred in each direction. Their number follows from the previous round's rate."""
WARM_UP_FILES = 200
DOWNLOAD_ONLY_FILES = 1000
QUIET_STEP_S = 0.1
MAX_QUIET_STEPS = 10
QUIET_CORES = 0.2
"""After the work, a server's CPU time is counted until its usage during one step is below this."""
QUIET_CORES_PER_NODE = 0.05
"""Added to QUIET_CORES for each node."""


class Figure(NamedTuple):
    """A rate in units per second, and CPU milliseconds per unit: of all servers, and of the busiest node process.

    `main_percent` is the share of all node processes, without their workers, in the servers' CPU time.
    """

    per_s: float
    cpu_ms: float
    node_cpu_ms: float = 0.0
    main_percent: float = 0.0


Figures = dict[str, Figure]
"""Maps the name of an operation to its figure."""
Round = Callable[[], Figures]
Workload = Callable[[Any, Path, float], AbstractContextManager[Round]]
"""Takes the subject, a directory for the client's files, and the multiplier for the amount of work."""


def timed(server: Server, units: float, work: Callable[[], object]) -> Figure:
    """Times the work. The disk is synced first, so that earlier unwritten data does not slow it down."""
    subprocess.run(["sync", "--file-system", server.key], check=True)  # the key is on the servers' disk
    nodes_ms = {pid: processes.cpu_ms(pid) for pid in server.pids if server.cluster}
    before_s = cpu_s(server.pids)
    began = time.perf_counter()
    work()
    elapsed_s = time.perf_counter() - began
    used_s = _cpu_s_when_quiet(server) - before_s
    main_ms = [processes.cpu_ms(pid) - before_ms for pid, before_ms in nodes_ms.items()]
    return Figure(
        units / elapsed_s,
        1e3 * used_s / units,
        max(main_ms, default=0.0) / units,
        sum(main_ms) / used_s / 10 if used_s else 0.0,
    )


def _cpu_s_when_quiet(server: Server) -> float:
    """Waits for work that follows the last reply, such as third copies, so that it does not slow the next subject."""
    used_s = cpu_s(server.pids)
    quiet_cores = QUIET_CORES + QUIET_CORES_PER_NODE * len(server.pids)
    for _ in range(MAX_QUIET_STEPS):
        time.sleep(QUIET_STEP_S)
        previous_s = used_s
        used_s = cpu_s(server.pids)
        if used_s - previous_s < quiet_cores * QUIET_STEP_S:
            return previous_s
    return used_s


class _Files:
    """The files that open sessions transfer. `uploaded` has a list of names for each session."""

    def __init__(self, server: Server, opened: list[Sftp], local: Path) -> None:
        self._server = server
        self._opened = opened
        self._local = local
        self.uploaded: list[list[str]] = [[] for _ in opened]

    def put(self, command: str, each: int, size: int, units: float) -> Figure:
        """Uploads `each` new files in every session."""
        names = [
            [f"{session}-{len(own) + number}" for number in range(each)] for session, own in enumerate(self.uploaded)
        ]
        for own, new in zip(self.uploaded, names, strict=True):
            own += new
            for name in new:
                write_new(self._local / name, size)
        return self._timed(command + " {}", names, units)

    def get(self, each: int, units: float) -> Figure:
        """Downloads the newest `each` files in every session, and repeats them if there are fewer."""
        names = [list(islice(cycle(own[-each:]), each)) for own in self.uploaded]
        figure = self._timed("get {0} {0}.back", names, units)
        for name in {name for own in names for name in own}:
            if not filecmp.cmp(self._local / name, self._local / f"{name}.back", shallow=False):
                raise SystemExit("a downloaded file differs from the uploaded one")
            (self._local / f"{name}.back").unlink()
        return figure

    def _timed(self, command: str, names: list[list[str]], units: float) -> Figure:
        batches = [[command.format(name) for name in own] for own in names]
        return timed(self._server, units, partial(run_together, self._opened, batches))


@contextmanager
def small_files(
    server: Server, local: Path, scale: float, *, count: int, ways: Sequence[str] = ("put", "get")
) -> Iterator[Round]:
    """Uploads files of 4 KiB with fsync and downloads them, with `count` concurrent sessions."""

    def transfer(way: str, total: float) -> Figure:
        each = max(1, round(total * scale / count))
        figure = files.put("put -f", each, SMALL, each * count) if way == "put" else files.get(each, each * count)
        rates[way] = figure.per_s
        return figure

    with sessions(server, count, local) as opened:
        files = _Files(server, opened, local)
        rates = dict[str, float]()
        transfer("put", WARM_UP_FILES if "put" in ways else DOWNLOAD_ONLY_FILES)
        transfer("get", WARM_UP_FILES)
        yield lambda: {f"{way}, files": transfer(way, rates[way] * ROUND_S) for way in ways}


@contextmanager
def large_files(server: Server, local: Path, scale: float, *, count: int, cipher: str = "") -> Iterator[Round]:
    """Uploads one large file in each of `count` concurrent sessions, and downloads it."""

    def one_round() -> Figures:
        found = {"put, MB": files.put("put", 1, size, total_mb), "get, MB": files.get(1, total_mb)}
        for path in local.iterdir():
            path.unlink()
        return found

    size = max(1, int(LARGE_MIB * scale / count)) * MIB
    total_mb = count * size / 1e6
    with sessions(server, count, local, cipher) as opened:
        files = _Files(server, opened, local)
        yield one_round


def unprepared(measure: Callable[[Any, Path, float], Figures]) -> Workload:
    """Makes a workload of a function that measures a whole round. Each round gets an empty local directory."""

    @contextmanager
    def workload(subject: Any, local: Path, scale: float) -> Iterator[Round]:
        def one_round() -> Figures:
            with tempfile.TemporaryDirectory(dir=local) as empty:
                return measure(subject, Path(empty), scale)

        yield one_round

    return workload


@unprepared
def listing(server: Server, local: Path, scale: float) -> Figures:
    """Measures `ls -l` of a thousand names."""
    with sessions(server, 1, local) as (session,):
        session.run([f"mkdir name-{number}" for number in range(int(1000 * scale))])
        return {"listings": timed(server, 40, lambda: session.run(["ls -l"] * 40))}


@unprepared
def first_bytes(server: Server, local: Path, scale: float) -> Figures:
    """Measures the time from OPEN until the first 4 KiB have arrived."""

    async def main() -> Figure:
        took: list[float] = []
        session = await Session.open(
            ["ssh", *server.options(), "-s", "127.0.0.1", "sftp"],
            lambda name, seconds, _: took.append(seconds) if name in ("open to read", "read") else None,
        )
        path = f"{server.home}/{secrets.token_hex(4)}"
        count = int(500 * scale)
        stored = await session.put(path, SMALL)
        cpu = cpu_s(server.pids)
        for _ in range(count):
            await session.get(path, stored)
        found = Figure(count / sum(took), 1e3 * (cpu_s(server.pids) - cpu) / count)
        await session.close()
        return found

    return {"opens": asyncio.run(main())}


@unprepared
def mirror(server: Server, local: Path, scale: float) -> Figures:
    """Measures `lftp mirror -R` of 2,000 files in 200 directories."""
    count = int(2000 * scale)
    for number in range(count):
        (local / str(number // 10)).mkdir(exist_ok=True)
        write_new(local / str(number // 10) / str(number), SMALL)
    script = (
        f'set sftp:connect-program "ssh {shlex.join(server.options())}"; set net:max-retries 1; '
        f'open -u {server.user}, sftp://127.0.0.1; cd "{server.home}"; mirror -R . {secrets.token_hex(4)}'
    )
    return {"files": timed(server, count, lambda: subprocess.run(["lftp", "-c", script], cwd=local, check=True))}


@unprepared
def idle(server: Server, local: Path, scale: float) -> Figures:
    """Measures the idle CPU time of one of three hosts. 10 ms per second is 1% of a core."""
    return {"seconds": Figure(1, timed(server, 3 * 4 * scale, lambda: time.sleep(4 * scale)).cpu_ms)}


@unprepared
def commits(subject: list[Handle] | Path, local: Path, scale: float) -> Figures:
    """Measures the median latency of one command at a time on the leader."""
    if isinstance(subject, Path):
        p50_s, each_s = minimal_commit.commits(subject, int(2000 * scale))
        return {"commits": Figure(1 / p50_s, 1e3 * each_s)}
    leader = next(member for member in subject if member.ask("look")["role"] == "leader")
    pids = [member.process.pid for member in subject]
    cpu = cpu_s(pids)
    done = leader.ask("load", proposers=1, seconds=2 * scale, kind="command")
    return {"commits": Figure(1e3 / done["p50_ms"], 1e3 * (cpu_s(pids) - cpu) / done["count"])}
