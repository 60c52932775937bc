"""OpenSSH clients that upload all the time, and remember what the cluster has acknowledged."""

from __future__ import annotations

import hashlib
import random
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from itertools import count
from pathlib import Path

from tests.soaks.deploy.commands import call, run, until

Address = tuple[str, int]
USER = "soak"
HOST_ALIAS = "files.example"
SESSIONS = 2
SMALL_BYTES = 200_000
SMALL_RATE_KBIT = 200
"""Small files are sent slowly, so that nearly every event meets an upload in progress, at little cost."""
LARGE_BYTES = 5_000_000
LARGE_EVERY = 100
PAUSE_S = 1.0
"""Between uploads. Constant logins would take the CPU time that the scenarios need."""


class Clients:
    """`addresses` returns where the cluster serves SFTP. `prefix` runs sftp elsewhere, such as in another network.

    A client that cannot log in tries the next address, as with a DNS name for all members. A transfer has failed if no
    address accepts the login, or if the upload is not acknowledged after one has.
    """

    def __init__(self, folder: Path, addresses: Callable[[], Sequence[Address]], prefix: Sequence[str] = ()) -> None:
        self.folder = folder
        self._addresses = addresses
        self._prefix = prefix
        self.acknowledged: dict[str, str] = {}
        """File name -> SHA-256, in the order of acknowledgement."""
        self.failures: list[str] = []
        self._numbers = count()
        self._stopping = threading.Event()
        self._threads: list[threading.Thread] = []

    def enroll(self, raftmft: Callable[..., str]) -> None:
        """Adds the clients' user, and pins the host keys. `raftmft(*words, input=...)` runs the command on a member."""
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", self.folder / "key")
        raftmft("user", "add", USER, "--key", "/dev/stdin", input=(self.folder / "key.pub").read_text())
        (self.folder / "known_hosts").write_text(raftmft("hostkey", "known-hosts", HOST_ALIAS))

    def sftp_command(self, address: Address | None = None) -> list[str]:
        """Returns an sftp command that reads its batch from standard input, and accepts only the pinned host keys."""
        host, port = address or random.choice(self._addresses())
        options = {
            "StrictHostKeyChecking": "yes",
            "HostKeyAlias": HOST_ALIAS,
            "UpdateHostKeys": "no",
            "UserKnownHostsFile": self.folder / "known_hosts",
            "IdentitiesOnly": "yes",
            "ConnectTimeout": 20,
            "ServerAliveInterval": 10,
            "KexAlgorithms": "curve25519-sha256",
        }
        return [
            *self._prefix,
            "sftp",
            "-b",
            "-",
            "-F",
            "/dev/null",
            "-i",
            str(self.folder / "key"),
            "-P",
            str(port),
            *(f"-o{name}={value}" for name, value in options.items()),
            f"{USER}@{host}",
        ]

    def start(self) -> None:
        if not self._threads:
            self._stopping.clear()
            self._threads = [threading.Thread(target=self._upload_until_stopped, daemon=True) for _ in range(SESSIONS)]
            for thread in self._threads:
                thread.start()

    def stop(self) -> None:
        """Returns when the uploads in progress have ended."""
        self._stopping.set()
        while self._threads:
            self._threads.pop().join()

    @contextmanager
    def paused(self) -> Iterator[None]:
        """No upload is in progress within the block. After an exception, the clients stay stopped."""
        self.stop()
        yield
        self.start()

    @contextmanager
    def no_failures(self) -> Iterator[None]:
        """Fails if a transfer fails within the block, or in the uploads that follow it."""
        before = len(self.failures)
        yield
        if self._threads:
            self.wait_progress()
        failed = self.failures[before:]
        assert not failed, f"{len(failed)} transfers failed:\n" + "\n".join(failed[:10])

    def wait_progress(self, timeout_s: float = 180) -> None:
        """Waits until uploads that begin from now on are acknowledged."""
        goal = len(self.acknowledged) + 2 * SESSIONS
        try:
            until("acknowledged uploads", lambda: len(self.acknowledged) >= goal, timeout_s)
        except AssertionError as error:
            raise AssertionError("\n".join((str(error), *self.failures[-3:]))) from None

    def compare(self) -> int:
        """Downloads every acknowledged file, and returns their number. Fails if one is missing or differs."""
        expected = dict(self.acknowledged)
        assert expected, "no upload was acknowledged"
        with tempfile.TemporaryDirectory(dir=self.folder) as copies:
            done = call(
                *self.sftp_command(), input="".join(f"-get {name} {copies}/\n" for name in expected), timeout_s=600
            )
            found = {path.name: hashlib.sha256(path.read_bytes()).hexdigest() for path in Path(copies).iterdir()}
        wrong = [
            f"{name} ({'differs' if name in found else 'missing'})"
            for name, digest in expected.items()
            if found.get(name) != digest
        ]
        assert not wrong, (
            f"{len(wrong)} of {len(expected)} acknowledged files are wrong: {', '.join(wrong[:10])}\n"
            f"{done.stderr[-2000:]}"
        )
        return len(expected)

    def _upload_until_stopped(self) -> None:
        while not self._stopping.is_set():
            number = next(self._numbers)
            try:
                self._upload(number)
            except Exception as error:
                self.failures.append(f"{time.strftime('%T')} upload {number}: {error}")
            self._stopping.wait(PAUSE_S)

    def _upload(self, number: int) -> None:
        dice = random.Random(number)
        is_large = number % LARGE_EVERY == 0
        content = dice.randbytes(LARGE_BYTES if is_large else dice.randrange(SMALL_BYTES))
        addresses = list(self._addresses())
        dice.shuffle(addresses)
        name = f"file-{number:06}"
        errors = []
        with tempfile.NamedTemporaryFile(dir=self.folder) as source:
            source.write(content)
            source.flush()
            for address in addresses:
                *command, target = self.sftp_command(address)
                # sftp echoes each command of a batch, and reaches the second only if the first has succeeded.
                done = call(
                    *command,
                    *(() if is_large else ("-l", SMALL_RATE_KBIT)),
                    target,
                    input=f"put {source.name} {name}\nlpwd\n",
                )
                if "sftp> lpwd" in done.stdout:
                    self.acknowledged[name] = hashlib.sha256(content).hexdigest()
                    return
                errors.append(f"{address[0]}:{address[1]}: {' '.join(done.stderr.split())}")
                if "sftp> put" in done.stdout:
                    break
        raise ConnectionError("; ".join(errors))
