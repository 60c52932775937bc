"""The clients of the benchmark `scaling`, and how the progress of each workload is measured.

A large file takes longer than the whole measurement on such slow nodes. Each transfer therefore counts by the part
of its duration that is within the measurement.
"""

from __future__ import annotations

import math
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

from bench.common.servers import Server
from bench.common.sftp import MIB, Sftp, run_together, write_new
from bench.tenants import site_mix
from tests.support.cluster.harness import Cluster

STAMP_BYTES = 16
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
    """A running workload. `spans` has the start and end of each completed file or visit, which counts as `units`.

    `oldest_start` returns when the oldest transfer in progress began. `failures` is complete once the load has ended.
    """

    spans: list[tuple[float, float]]
    units: float = 1.0
    oldest_start: Callable[[], float] | None = None
    failures: list[str] = field(default_factory=list)

    def await_progress(self, count: int, limit_s: float) -> None:
        """Waits for `count` further files or visits, but at most for `limit_s`."""
        goal = len(self.spans) + count
        deadline = time.monotonic() + limit_s
        while len(self.spans) < goal and time.monotonic() < deadline:
            time.sleep(0.1)

    def per_s(self, began: float, ended: float) -> float:
        """Returns the throughput between two monotonic times, once the transfers of that period have ended."""
        if self.oldest_start is None:
            return sum(began <= end < ended for _, end in self.spans) / (ended - began)
        while self.oldest_start() < ended:
            time.sleep(0.1)
        files = sum(max(0.0, min(ended, end) - max(began, start)) / (end - start) for start, end in self.spans)
        return files * self.units / (ended - began)


class Sessions:
    """Sessions of `sftp` that all transfer workloads share. Each download is a random one of the uploaded files.

    A file is named for its first bytes, by which a download is checked.
    """

    def __init__(self, server: Server, stack: ExitStack) -> None:
        self._server = server
        self._stack = stack
        self._local = Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/dev/shm")))
        self._opened: list[Sftp] = []
        self._stored: dict[int, list[str]] = defaultdict(list)

    def _open(self, count: int) -> None:
        if numbers := range(len(self._opened), count):
            wave = [self._stack.enter_context(closing(Sftp(self._server, number, self._local))) for number in numbers]
            run_together(wave, [[f"mkdir /{number}"] for number in numbers])
            self._opened += wave

    @contextmanager
    def transferring(self, workload: Workload) -> Iterator[Load]:
        """Keeps the workload's sessions busy. Leaving waits for their current files.

        Missing sessions are opened in waves of one per node while the others transfer, so routing sees their load.
        """
        stopping = threading.Event()
        starts = [math.inf] * workload.sessions
        transfer = self._upload if workload.is_upload else self._download
        load = Load([], 1 if workload.unit == "files" else workload.size / 1e6, lambda: min(starts))

        def repeat(number: int) -> None:
            file = self._local / secrets.token_hex(4)
            try:
                while not stopping.is_set():
                    starts[number] = time.monotonic()
                    transfer(number, file, workload.size)
                    load.spans.append((starts[number], time.monotonic()))
            except SystemExit as failure:  # sftp has printed the reason
                load.failures.append(str(failure))
            finally:
                starts[number] = math.inf
            file.unlink(missing_ok=True)

        with ThreadPoolExecutor(workload.sessions) as threads:
            results = []
            try:
                while wave := range(len(results), workload.sessions)[: len(self._server.ports)]:
                    self._open(wave.stop)
                    results += [threads.submit(repeat, number) for number in wave]
                yield load
            finally:
                stopping.set()
            for result in results:
                result.result()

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
    """Configures the site. As after a day of polls, each node has then seen the passwords and every protocol."""
    with site_mix.configured(cluster, site_mix.make_partners(PARTNERS)) as site:
        known = site_mix.partners_for(site_mix.PASSWORD_POLL, site.partners)
        kinds = [kind for kind in site_mix.MIX if kind.credential == "password" and kind.action != "poll"]
        site_mix.warm_up(
            site,
            [
                site_mix.Visit(kinds[number // len(cluster.names) % len(kinds)], partner)
                for number, partner in enumerate(known)
            ]
            + [
                site_mix.Visit(site_mix.PASSWORD_POLL, partner, next_node=node)
                for node in range(1, len(cluster.names))
                for partner in known
            ],
        )
        yield site


@contextmanager
def visiting(site: site_mix.Site, workload: Workload) -> Iterator[Load]:
    """Keeps as many visits in progress as the workload has sessions."""
    with site_mix.saturated(site, workload.sessions) as outcomes:
        yield (load := Load(outcomes.spans))
    load.failures += outcomes.errors.elements()
