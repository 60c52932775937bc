"""The clients of the benchmark `scaling`, and how the progress of each workload is measured.

A large file takes longer than the whole measurement on such slow nodes. Its progress is therefore read from the
kernel's byte counters, and not from the completed transfers.
"""

from __future__ import annotations

import os
import random
import secrets
import tempfile
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from bench.common import processes
from bench.common.servers import Server
from bench.common.sftp import MIB, Sftp, run_together, write_new
from bench.tenants import site_mix
from tests.support.cluster.harness import Cluster

STAMP_BYTES = 16
COPIES = 3
PARTNERS = 90


@dataclass(frozen=True, slots=True)
class Workload:
    """Transfers of one size in one direction, or the site's mix if `size` is 0. `sessions` is for the whole cluster."""

    name: str
    sessions: int
    size: int = 0
    is_upload: bool = False

    @property
    def unit(self) -> str:
        """What the throughput counts."""
        return "MB" if self.size >= MIB else "files" if self.size else "visits"


@dataclass
class Load:
    """A running workload. `progress` returns a growing number in its unit. `failures` is complete once it has ended."""

    progress: Callable[[], float]
    failures: list[str] = field(default_factory=list)


class Sessions:
    """Sessions of `sftp` that all transfer workloads share. Each download is a random one of the uploaded files.

    A file is named for its first bytes, by which a download is checked.
    """

    def __init__(self, server: Server, stack: ExitStack) -> None:
        self._server, self._stack = server, stack
        self._local = Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/dev/shm")))
        self._opened: list[Sftp] = []
        self._stored: dict[int, list[str]] = defaultdict(list)

    def open(self, count: int) -> None:
        """Opens sessions until there are this many, in waves of one per node."""
        while numbers := range(len(self._opened), count)[: len(self._server.ports)]:
            wave = [self._stack.enter_context(closing(Sftp(self._server, number, self._local))) for number in numbers]
            run_together(wave, [[f"mkdir /{number}"] for number in numbers])
            self._opened += wave

    @contextmanager
    def transferring(self, workload: Workload) -> Iterator[Load]:
        """Keeps the workload's sessions busy. Leaving waits for their current files."""
        stopping, files = threading.Event(), [0] * workload.sessions
        transfer = self._upload if workload.is_upload else self._download
        load = Load((lambda: sum(files)) if workload.unit == "files" else
                    self._stored_mb if workload.is_upload else self._received_mb)

        def repeat(number: int) -> None:
            file = self._local / secrets.token_hex(4)
            try:
                while not stopping.is_set():
                    transfer(number, file, workload.size)
                    files[number] += 1
            except SystemExit as failure:  # sftp has printed the reason
                load.failures.append(str(failure))
            file.unlink(missing_ok=True)

        with ThreadPoolExecutor(workload.sessions) as threads:
            results = threads.map(repeat, range(workload.sessions))
            try:
                yield load
            finally:
                stopping.set()
            list(results)

    def _stored_mb(self) -> float:
        """Counts what the workers have written, because a client's uploads are megabytes ahead of that."""
        workers = [pid for node in self._server.pids for pid in processes.family(node)
                   if "--link-fd" in processes.command_line(pid)]
        return sum(map(processes.written_bytes, workers)) / min(COPIES, len(self._server.pids)) / 1e6

    def _received_mb(self) -> float:
        return sum(session.read_bytes() for session in self._opened) / 1e6

    def _upload(self, number: int, file: Path, size: int) -> None:
        if not file.exists():
            write_new(file, size)
        with open(file, "r+b", buffering=0) as opened:
            for offset in range(0, size, MIB):  # so that nothing can be deduplicated
                os.pwrite(opened.fileno(), os.urandom(STAMP_BYTES), offset)
            path = f"/{number}/{opened.read(STAMP_BYTES).hex()}"
        self._opened[number].run([f"put {file} {path}"])
        self._stored[size].append(path)

    def _download(self, number: int, file: Path, size: int) -> None:
        path = random.choice(self._stored[size])
        self._opened[number].run([f"get {path} {file}"])
        with open(file, "rb", buffering=0) as opened:
            if not path.endswith(opened.read(STAMP_BYTES).hex()) or file.stat().st_size != size:
                raise AssertionError(f"{path} was downloaded with different content")


@contextmanager
def prepared_site(cluster: Cluster) -> Iterator[site_mix.Site]:
    """Configures the site. Each partner has then logged in before, and each node has served every protocol."""
    with site_mix.configured(cluster, site_mix.make_partners(PARTNERS)) as site:
        known = site_mix.partners_for(site_mix.PASSWORD_POLL, site.partners)
        kinds = [kind for kind in site_mix.MIX if kind.credential == "password" and kind.action != "poll"]
        site_mix.warm_up(site, [site_mix.Visit(kinds[number // len(cluster.names) % len(kinds)], partner)
                                for number, partner in enumerate(known)])
        yield site


@contextmanager
def visiting(site: site_mix.Site, workload: Workload) -> Iterator[Load]:
    """Keeps as many visits in progress as the workload has sessions."""
    with site_mix.saturated(site, workload.sessions) as outcomes:
        yield (load := Load(lambda: len(outcomes.spans)))
    load.failures += outcomes.errors.elements()


def await_progress(load: Load, amount: float, limit_s: float) -> None:
    """Waits until the workload has advanced by `amount`, but at most for `limit_s`."""
    goal, deadline = load.progress() + amount, time.monotonic() + limit_s
    while load.progress() < goal and time.monotonic() < deadline:
        time.sleep(0.1)
