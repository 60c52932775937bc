"""OpenSSH clients that keep uploading whatever happens to the cluster, and record what was acknowledged."""

from __future__ import annotations

import itertools
import os
import select
import subprocess
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import NamedTemporaryFile

from blake3 import blake3

from tests.support.cluster.harness import OPENSSH_ALLOCATOR, Cluster

RECONNECT_S = 0.3


@dataclass(frozen=True, slots=True)
class Upload:
    """An acknowledged file. Times are those of `time.monotonic`."""

    name: str
    size: int
    client: int
    began: float
    ended: float


def content_of(name: str, size: int) -> bytes:
    """Each name has different content, so that no file survives through the chunks of another."""
    return blake3(name.encode()).digest(size)


class SessionFailed(Exception):
    """A command failed or was not answered in time."""


class Session:
    """One `sftp` process, which is given one command at a time."""

    def __init__(self, cluster: Cluster, node: str, timeout_s: float) -> None:
        self._timeout_s = timeout_s
        self._process = subprocess.Popen(
            cluster.sftp_command(node),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            bufsize=0,
            env=os.environ | OPENSSH_ALLOCATOR,
        )
        self._output = select.poll()
        self._output.register(self._process.stdout, select.POLLIN)

    def run(self, command: str) -> None:
        """Returns once the command has succeeded, which `sftp` shows by running the next one."""
        with suppress(BrokenPipeError):
            self._process.stdin.write(f"@{command}\n@lpwd\n".encode())
        output = b""
        while b"Local working directory" not in output:
            if not self._output.poll(1000 * self._timeout_s):
                raise SessionFailed(f"no answer within {self._timeout_s:g} s")
            if not (more := self._process.stdout.read(4096)):
                raise SessionFailed(" ".join(output.decode(errors="replace").split()))
            output += more

    def interrupt(self) -> None:
        """Fails the command that another thread is waiting for."""
        self._process.terminate()

    def close(self) -> None:
        with self._process:
            self._process.terminate()


@dataclass
class UploadLoad:
    """Each client uploads files of these sizes in turn. After a failure, it logs in again and takes a new name."""

    cluster: Cluster
    sizes: Sequence[int]
    timeout_s: float
    files_per_session: int
    pause_s: float = 0
    overwrites: bool = False
    """Whether each client writes to one path only, which bounds the disk space of a long run."""
    acknowledged: list[Upload] = field(default_factory=list)
    failures: list[str] = field(default_factory=list)
    _numbers: Iterator[int] = field(default_factory=itertools.count)

    @contextmanager
    def running(self, nodes: Sequence[str]) -> Iterator[None]:
        """Runs one client for each item of `nodes` within the block."""
        stop = threading.Event()
        with ThreadPoolExecutor(len(nodes)) as threads:
            clients = [threads.submit(self._client, number, node, stop) for number, node in enumerate(nodes)]
            try:
                yield
            finally:
                stop.set()
        for client in clients:
            client.result()

    def _client(self, client: int, node: str, stop: threading.Event) -> None:
        sizes = itertools.islice(itertools.cycle(self.sizes), client, None)
        while not stop.is_set():
            try:
                with closing(Session(self.cluster, node, self.timeout_s)) as session:
                    for size in itertools.islice(sizes, self.files_per_session):
                        self._upload(session, client, size)
                        if stop.wait(self.pause_s):
                            return
            except SessionFailed as error:
                self.failures.append(f"through {node}: {error}")
                stop.wait(RECONNECT_S)

    def _upload(self, session: Session, client: int, size: int) -> None:
        name = f"upload-{next(self._numbers):07}"
        with NamedTemporaryFile(buffering=0) as source:
            source.write(content_of(name, size))
            began = time.monotonic()
            session.run(f"put {source.name} {f'client-{client}' if self.overwrites else name}")
        self.acknowledged.append(Upload(name, size, client, began, time.monotonic()))


def compare(cluster: Cluster, node: str, uploads: Sequence[Upload], timeout_s: float) -> None:
    """Downloads the files through a node. AssertionError names the first that is not served, or differs."""
    with closing(Session(cluster, node, timeout_s)) as session, NamedTemporaryFile() as copy:
        for upload in uploads:
            what = f"{upload.name} ({upload.size} bytes)"
            try:
                session.run(f"get {upload.name} {copy.name}")
            except SessionFailed as error:
                raise AssertionError(f"{what} is not served through {node}: {error}") from None
            is_equal = Path(copy.name).read_bytes() == content_of(upload.name, upload.size)
            assert is_equal, f"{what} differs through {node}"
