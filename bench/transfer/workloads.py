"""The workloads of the benchmark `compare`.

A workload is a context manager. It prepares one subject, and yields the steps of a round. Each step
measures the same amount of work on every subject and in every round.
"""

from __future__ import annotations

import asyncio
import filecmp
import os
import secrets
import shlex
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Any, NamedTuple

from bench.common import processes
from bench.common.processes import total_cpu_s
from bench.common.servers import Server
from bench.common.sftp import MIB, Sftp, run_together, sessions, write_new
from bench.raft import minimal_commit
from bench.raft.members import Handle
from raftmft.bench.session import BenchSession
from raftmft.cli.common.client import Client
from tests.support.node import many_partners

SMALL = 4096
LARGE_MIB = 64
SMALL_FILES = 160
TREE_FILES = 200
PARTNERS = 200
DOWNLOAD_ONLY_FILES = 1000
QUIET_STEP_S = 0.1
MAX_QUIET_STEPS = 10
QUIET_CORES = 0.2
"""After the work, a server's CPU time is counted until its usage during one step is below this."""
QUIET_CORES_PER_NODE = 0.05
"""Added to QUIET_CORES for each node."""
IMPORTS = {
    "node": "import gc, raftmft.cli.main; gc.disable(); import raftmft.server.process",  # as `raftmft node` does
    "worker": "import raftmft.worker.main",
}


class Figure(NamedTuple):
    """A rate in units per second, and CPU milliseconds per unit: of all servers, and of the busiest node process.

    `main_percent` is the share of all node processes, without their workers, in the servers' CPU time. `entries`
    are Raft log entries per unit.
    """

    per_s: float
    cpu_ms: float
    node_cpu_ms: float = 0.0
    main_percent: float = 0.0
    entries: float = 0.0


Figures = dict[str, Figure]
"""Maps the name of an operation to its figure."""
Round = Sequence[Callable[[], Figures]]
Workload = Callable[[Any, Path, float], AbstractContextManager[Round]]
"""Takes the subject, a directory for the client's files, and the multiplier for the amount of work."""


def timed(server: Server, units: float, work: Callable[[], object]) -> Figure:
    """Times the work. The disk is synced first, so that earlier unwritten data does not slow it down."""
    subprocess.run(["sync", "--file-system", server.key], check=True)  # the key is on the servers' disk
    nodes_ms = {pid: processes.cpu_ms(pid) for pid in server.pids if server.cluster}
    before_s = total_cpu_s(server.pids)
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
    used_s = total_cpu_s(server.pids)
    quiet_cores = QUIET_CORES + QUIET_CORES_PER_NODE * len(server.pids)
    for _ in range(MAX_QUIET_STEPS):
        time.sleep(QUIET_STEP_S)
        previous_s = used_s
        used_s = total_cpu_s(server.pids)
        if used_s - previous_s < quiet_cores * QUIET_STEP_S:
            return previous_s
    return used_s


class _Files:
    """The files that open sessions transfer."""

    def __init__(self, server: Server, opened: list[Sftp], local: Path) -> None:
        self._server = server
        self._opened = opened
        self._local = local
        self._newest: list[list[str]] = []

    def put(self, command: str, each: int, size: int, units: float) -> Figure:
        """Uploads `each` new files in every session."""
        for path in self._local.iterdir():
            path.unlink()
        self._newest = [[secrets.token_hex(8) for _ in range(each)] for _ in self._opened]
        for name in chain(*self._newest):
            write_new(self._local / name, size)
        return self._timed(command + " {}", units)

    def get(self, units: float) -> Figure:
        """Downloads the files of the last `put`."""
        figure = self._timed("get {0} {0}.back", units)
        for name in chain(*self._newest):
            if not filecmp.cmp(self._local / name, self._local / f"{name}.back", shallow=False):
                raise SystemExit("a downloaded file differs from the uploaded one")
            (self._local / f"{name}.back").unlink()
        return figure

    def _timed(self, command: str, units: float) -> Figure:
        batches = [[command.format(name) for name in own] for own in self._newest]
        return timed(self._server, units, partial(run_together, self._opened, batches))


@contextmanager
def small_files(server: Server, local: Path, scale: float, *, count: int, uploads: bool = True) -> Iterator[Round]:
    """Uploads files of 4 KiB with fsync and downloads them, with `count` concurrent sessions.

    Without `uploads`, every round downloads the same files.
    """

    def put() -> Figures:
        return {"put, files": files.put("put -f", each, SMALL, each * count)}

    def get() -> Figures:
        return {"get, files": files.get(each * count)}

    each = max(1, round((SMALL_FILES if uploads else DOWNLOAD_ONLY_FILES) * scale / count))
    with sessions(server, count, local) as opened:
        files = _Files(server, opened, local)
        if not uploads:
            put()
        yield [put, get] if uploads else [get]


@contextmanager
def large_files(server: Server, local: Path, scale: float, *, count: int, cipher: str = "") -> Iterator[Round]:
    """Uploads one large file in each of `count` concurrent sessions, and downloads it."""
    size = max(1, int(LARGE_MIB * scale / count)) * MIB
    total_mb = count * size / 1e6
    with sessions(server, count, local, cipher) as opened:
        files = _Files(server, opened, local)
        yield [lambda: {"put, MB": files.put("put", 1, size, total_mb)}, lambda: {"get, MB": files.get(total_mb)}]


def unprepared(measure: Callable[[Any, Path, float], Figures]) -> Workload:
    """Makes a workload of a function that measures a whole round. Each round gets an empty local directory."""

    @contextmanager
    def workload(subject: Any, local: Path, scale: float) -> Iterator[Round]:
        def one_round() -> Figures:
            with tempfile.TemporaryDirectory(dir=local) as empty:
                return measure(subject, Path(empty), scale)

        yield [one_round]

    return workload


@contextmanager
def listing(server: Server, local: Path, scale: float) -> Iterator[Round]:
    """Measures `ls -l` of a thousand names."""
    with sessions(server, 1, local) as (session,):
        session.run([f"mkdir name-{number}" for number in range(int(1000 * scale))])
        yield [lambda: {"listings": timed(server, 20, lambda: session.run(["ls -l"] * 20))}]


@unprepared
def first_bytes(server: Server, local: Path, scale: float) -> Figures:
    """Measures the time from OPEN until the first 4 KiB have arrived."""

    async def main() -> Figure:
        took: list[float] = []
        session = await BenchSession.open(
            ["ssh", *server.options(), "-s", "127.0.0.1", "sftp"],
            lambda name, seconds, _: took.append(seconds) if name in ("open to read", "read") else None,
        )
        path = f"{server.home}/{secrets.token_hex(4)}"
        count = int(200 * scale)
        stored = await session.put(path, SMALL)
        cpu = total_cpu_s(server.pids)
        for _ in range(count):
            await session.get(path, stored)
        found = Figure(count / sum(took), 1e3 * (total_cpu_s(server.pids) - cpu) / count)
        await session.close()
        return found

    return {"opens": asyncio.run(main())}


def _upload_tree(server: Server, local: Path, scale: float, command: Sequence[str]) -> Figures:
    """Measures a client that logs in and uploads its working directory, which has ten files in each subdirectory."""

    def commit_index() -> int:
        return server.cluster.status(server.cluster.leader())["commit_index"] if server.cluster else 0

    count = int(TREE_FILES * scale)
    for number in range(count):
        (local / str(number // 10)).mkdir(exist_ok=True)
        write_new(local / str(number // 10) / str(number), SMALL)
    first_index = commit_index()
    figure = timed(server, count, lambda: subprocess.run(command, cwd=local, check=True))
    return {"files": figure._replace(entries=(commit_index() - first_index) / count)}


@unprepared
def mirror(server: Server, local: Path, scale: float) -> Figures:
    """Measures `lftp mirror -R` into a new directory."""
    script = (
        f'set sftp:connect-program "ssh {shlex.join(server.options())}"; set net:max-retries 1; '
        f'open -u {server.user}, sftp://127.0.0.1; cd "{server.home}"; mirror -R . {secrets.token_hex(4)}'
    )
    return _upload_tree(server, local, scale, ["lftp", "-c", script])


@unprepared
def sync(server: Server, local: Path, scale: float) -> Figures:
    """Measures `rclone sync` into a new directory."""
    login = [
        "--sftp-host=127.0.0.1",
        f"--sftp-port={server.ports[0]}",
        f"--sftp-user={server.user}",
        f"--sftp-key-file={server.key}",
        f"--sftp-known-hosts-file={server.known_hosts}",
    ]
    target = f":sftp:{Path(server.home, secrets.token_hex(4))}"
    return _upload_tree(server, local, scale, ["rclone", "sync", "--quiet", "--config=/dev/null", *login, ".", target])


@contextmanager
def apply(server: Server, local: Path, scale: float) -> Iterator[Round]:
    """Measures `apply` on the leader. Each round adds partners like those of the benchmark `partners`."""

    def add_partners() -> Figures:
        nonlocal numbers
        numbers = range(numbers.stop, numbers.stop + int(PARTNERS * scale))
        body = {"document": many_partners.document(numbers, address, in_twelve_hours), "secrets": many_partners.SECRETS}
        return {
            "partners": timed(server, len(numbers), partial(api.call, "POST", "/api/v1/apply", body, timeout_s=3600))
        }

    assert server.cluster is not None
    api = Client(str(server.cluster.folder / server.cluster.leader()), None)
    in_twelve_hours = f"0 {(time.gmtime().tm_hour + 12) % 24} * * *"
    numbers = range(0)
    with many_partners.idle_server() as address:
        yield [add_partners]


@contextmanager
def imports(program: Path, local: Path, scale: float) -> Iterator[Round]:
    """Measures a new interpreter until it has imported the modules of a node, or of a worker."""

    def start(kind: str) -> Figures:
        script = f"{IMPORTS[kind]}; import os, time; print(time.process_time(), flush=True); os._exit(0)"
        began = time.perf_counter()
        used_s = subprocess.check_output(
            [sys.executable, "-P", "-Wignore", "-c", script], env=os.environ | {"PYTHONPATH": program}
        )
        return {kind: Figure(1 / (time.perf_counter() - began), 1e3 * float(used_s))}

    yield [partial(start, kind) for kind in IMPORTS]


@unprepared
def idle(server: Server, local: Path, scale: float) -> Figures:
    """Measures the idle CPU time of one of three hosts. 10 ms per second is 1% of a core."""
    return {"seconds": Figure(1, timed(server, 3 * 2 * scale, lambda: time.sleep(2 * scale)).cpu_ms)}


@unprepared
def commits(subject: list[Handle] | Path, local: Path, scale: float) -> Figures:
    """Measures the median latency of one command at a time on the leader."""
    if isinstance(subject, Path):
        p50_s, each_s = minimal_commit.commits(subject, int(1000 * scale))
        return {"commits": Figure(1 / p50_s, 1e3 * each_s)}
    leader = next(member for member in subject if member.ask("look")["role"] == "leader")
    pids = [member.process.pid for member in subject]
    cpu = total_cpu_s(pids)
    done = leader.ask("load", proposers=1, seconds=scale, kind="command")
    return {"commits": Figure(1e3 / done["p50_ms"], 1e3 * (total_cpu_s(pids) - cpu) / done["count"])}
