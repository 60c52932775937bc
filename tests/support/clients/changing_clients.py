"""Clients that upload, overwrite and delete files until they are stopped, and remember what they did.

Each session works in a directory of its own and makes one change at a time. A consistent copy of the cluster therefore
shows that directory as it was after some number of the session's changes.
"""

from __future__ import annotations

import itertools
import random
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass, field

import paramiko

from tests.support import tiers
from tests.support.cluster.harness import wait_for

PAUSE_S = tiers.scaled(1.0, 0.1)
"""Between two changes of a session, except while the test waits for changes. Each change costs CPU time again when it
is restored and verified.
"""
AWAITED_PAUSE_S = 0.1
RECONNECT_S = 0.5
SIZES = (300, 70_000, 1_100_000, *(5000, 1, 100_000, 40_000) * 5)
"""Some are uploaded inline, and some in one or two chunks."""
Login = Callable[[], AbstractContextManager[paramiko.SFTPClient]]


@dataclass
class History:
    """What one session has begun to do. A change is a path and its new content, or None for a deletion."""

    directory: str
    changes: list[tuple[str, bytes | None]] = field(default_factory=list)
    acknowledged: int = 0

    def files(self, count: int) -> dict[str, bytes]:
        """The files after so many changes."""
        return {path: content for path, content in dict(self.changes[:count]).items() if content is not None}

    def former(self, count: int) -> dict[str, list[bytes]]:
        """The contents that so many changes have replaced or deleted, by path and oldest first."""
        contents: dict[str, list[bytes | None]] = {}
        for path, content in self.changes[:count]:
            contents.setdefault(path, []).append(content)
        return {path: [content for content in each[:-1] if content is not None] for path, each in contents.items()}


class ChangingClients:
    """Runs inside `with`, with one thread for each login. A failed session is replaced by one with a new history."""

    def __init__(self, logins: Sequence[Login], parent: str) -> None:
        self.histories: list[History] = []
        self._is_awaited = False
        self._parent = parent
        self._over = threading.Event()
        self._threads = [threading.Thread(target=self._work, args=one, daemon=True) for one in enumerate(logins)]

    def __enter__(self) -> ChangingClients:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._over.set()
        for thread in self._threads:
            thread.join()

    def acknowledged(self) -> dict[str, int]:
        """The number of acknowledged changes by directory."""
        return {history.directory: history.acknowledged for history in self.histories}

    def begun(self) -> dict[str, int]:
        """The same, including the changes whose outcome is unknown."""
        return {history.directory: len(history.changes) for history in self.histories}

    def wait_for_changes(self, count: int) -> None:
        """Returns when so many further changes have been acknowledged."""
        wanted = sum(self.acknowledged().values()) + count
        self._is_awaited = True
        wait_for(f"{count} changes", lambda: sum(self.acknowledged().values()) >= wanted)
        self._is_awaited = False

    def _work(self, number: int, login: Login) -> None:
        for session in itertools.count():
            with suppress(OSError, EOFError, paramiko.SSHException, paramiko.SFTPError), login() as sftp:
                history = History(f"{self._parent}/{number}-{session}")
                sftp.mkdir(history.directory)
                self.histories.append(history)
                self._change(sftp, history)
            if self._over.wait(RECONNECT_S):
                return

    def _change(self, sftp: paramiko.SFTPClient, history: History) -> None:
        for path, content in _changes(history.directory):
            if self._over.wait(AWAITED_PAUSE_S if self._is_awaited else PAUSE_S):
                return
            history.changes.append((path, content))
            if content is None:
                sftp.remove(path)
            else:
                upload(sftp, path, content)
            history.acknowledged += 1


def upload(sftp: paramiko.SFTPClient, path: str, content: bytes) -> None:
    """Raises unless the server has acknowledged the upload, which paramiko's `close` would not report."""
    mode = paramiko.sftp.SFTP_FLAG_WRITE | paramiko.sftp.SFTP_FLAG_CREATE | paramiko.sftp.SFTP_FLAG_TRUNC
    handle = sftp._request(paramiko.sftp.CMD_OPEN, path, mode, paramiko.SFTPAttributes())[1].get_binary()
    for offset in range(0, len(content), 1 << 17):
        sftp._request(
            paramiko.sftp.CMD_WRITE, handle, paramiko.sftp.int64(offset), content[offset : offset + (1 << 17)]
        )
    sftp._request(paramiko.sftp.CMD_CLOSE, handle)


@contextmanager
def logged_in(port: int, host_key: paramiko.PKey, user: str, **credentials: object) -> Iterator[paramiko.SFTPClient]:
    """A session with a server on loopback that must have this host key."""
    with paramiko.Transport(("127.0.0.1", port)) as transport:
        transport.connect(host_key, user, **credentials)
        yield transport.open_sftp_client()


def _changes(directory: str) -> Iterator[tuple[str, bytes | None]]:
    """Every file is uploaded and overwritten, and every other one is then deleted."""
    dice = random.Random(directory)
    sizes = itertools.cycle(SIZES)
    for number in itertools.count():
        for _ in range(2):
            yield f"{directory}/{number}", dice.randbytes(next(sizes))
        if number % 2:
            yield f"{directory}/{number}", None
