"""The clients of the benchmark `scaling`: sessions that transfer files continuously."""

from __future__ import annotations

import os
import random
import secrets
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

from bench.common.servers import Server
from bench.common.sftp import MIB, Sftp, write_new

WAVE_PAUSE_S = 0.3
STAMP_BYTES = 16


@dataclass(frozen=True, slots=True)
class Workload:
    """Transfers of one size in one direction. `sftp` is given `batch` files at a time."""

    name: str
    is_upload: bool
    size: int
    batch: int
    sessions_per_node: int

    @property
    def unit(self) -> str:
        """What the throughput counts."""
        return "MB" if self.size >= MIB else "files"

    @property
    def units_per_batch(self) -> float:
        """The amount of work in one batch."""
        return self.batch * (self.size / 1e6 if self.unit == "MB" else 1)


class Load:
    """The sessions of one workload. Uploads add their paths to `stored`, and downloads choose from it at random.

    A file is named for its first bytes, by which a download is checked.
    """

    def __init__(self, server: Server, workload: Workload, stored: list[str]) -> None:
        self._server, self._workload, self._stored = server, workload, stored
        self._batches: list[tuple[float, float]] = []
        self._last_ended: dict[int, float] = {}
        self._sessions: list[Future[None]] = []
        self._stopping = threading.Event()
        self._logins = threading.Semaphore(0)
        self.failed_sessions = 0

    @contextmanager
    def running(self) -> Iterator[None]:
        """Opens the sessions in waves of one per node, each while the earlier ones are already transferring."""
        nodes = len(self._server.ports)
        with ThreadPoolExecutor(nodes * self._workload.sessions_per_node) as threads:
            try:
                for _ in range(self._workload.sessions_per_node):
                    for _ in range(nodes):
                        self._sessions.append(threads.submit(self._session, len(self._sessions)))
                    for _ in range(nodes):
                        self._logins.acquire()
                    time.sleep(WAVE_PAUSE_S)
                # The rate of a batch is not typical if the cluster was filling or emptying while it ran.
                self._await_current_batches()
                yield
                self._await_current_batches()
            finally:
                self._stopping.set()
        for session in self._sessions:
            try:
                session.result()
            except SystemExit:  # sftp has printed the reason
                self.failed_sessions += 1

    def units_between(self, began: float, ended: float) -> float:
        """Returns the work done between two monotonic times. A batch that crosses one counts in proportion."""
        batches = sum(max(0.0, min(ended, end) - max(began, start)) / (end - start) for start, end in self._batches)
        return batches * self._workload.units_per_batch

    def _await_current_batches(self) -> None:
        now = time.monotonic()
        while any(self._last_ended.get(number, 0) < now and not session.done()
                  for number, session in enumerate(self._sessions)):
            time.sleep(0.1)

    def _session(self, number: int) -> None:
        with (tempfile.TemporaryDirectory(dir="/dev/shm") as local,
              closing(Sftp(self._server, number, Path(local))) as session):
            folder = f"/{secrets.token_hex(4)}"
            files = [Path(local, str(position)) for position in range(self._workload.batch)]
            try:
                session.run([f"mkdir {folder}"])
            finally:
                self._logins.release()
            while not self._stopping.is_set():
                began = time.monotonic()
                if self._workload.is_upload:
                    self._upload(session, files, folder)
                else:
                    self._download(session, files)
                self._last_ended[number] = time.monotonic()
                self._batches.append((began, self._last_ended[number]))

    def _upload(self, session: Sftp, files: list[Path], folder: str) -> None:
        paths = {file: f"{folder}/{self._make_unique(file).hex()}" for file in files}
        session.run([f"put {file} {path}" for file, path in paths.items()])
        self._stored.extend(paths.values())

    def _make_unique(self, file: Path) -> bytes:
        """Changes each MiB of the file, so that nothing can be deduplicated, and returns its first bytes."""
        if not file.exists():
            write_new(file, self._workload.size)
        with open(file, "r+b", buffering=0) as opened:
            for offset in range(0, self._workload.size, MIB):
                os.pwrite(opened.fileno(), os.urandom(STAMP_BYTES), offset)
            return opened.read(STAMP_BYTES)

    def _download(self, session: Sftp, files: list[Path]) -> None:
        paths = {file: random.choice(self._stored) for file in files}
        session.run([f"get {path} {file}" for file, path in paths.items()])
        for file, path in paths.items():
            with open(file, "rb", buffering=0) as opened:
                if not path.endswith(opened.read(STAMP_BYTES).hex()) or file.stat().st_size != self._workload.size:
                    raise AssertionError(f"{path} was downloaded with different content")
