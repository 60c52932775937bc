"""Works on several files of one server at the same time, each in a *lane*: a thread with a Remote of its own.

SFTP's lanes share the session, and those of a bucket its pool of connections. FTPS needs a login for each lane. Like
lftp's `mirror --parallel`, it continues with the connections that it has when a further one is refused.

A refusal does not say whether it is about the file or about the number of open files. Every failure therefore halves
the number of lanes, and is not reported: the caller repeats that file alone, when all lanes have ended.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Generator, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from queue import SimpleQueue

from raftmft.outbound.remote.base import FileError, Remote, RemoteError, Shareable
from raftmft.outbound.remote.clients import connect
from raftmft.outbound.remote.endpoint import Endpoint

MAX_LANES = 34
"""A batch of 100 files then takes three rounds."""
MAX_LOGINS = 4
"""The default of rclone's `--transfers`, which servers commonly allow."""


class Lanes:
    """The lanes of a connection. Nothing else may use `remote` while `map` runs."""

    def __init__(self, remote: Remote, endpoint: Endpoint) -> None:
        self._remote = remote
        self._endpoint = endpoint
        self._count = self._max_count = MAX_LANES if isinstance(remote, Shareable) else MAX_LOGINS
        self._remotes = [remote]
        self._logins = ExitStack()

    def log_out(self) -> None:
        """Ends the additional logins, which `map` keeps for its next call."""
        del self._remotes[1:]
        self._logins.close()

    def map[Item, Value](self, work: Callable[[Remote, Item], Value], items: Iterable[Item]) -> Generator[Value | None]:
        """Yields the results in order, with None for a FileError and for the items that had not begun by then.

        Raises any other RemoteError of `work`. Once the generator is closed, all lanes have ended.
        """
        idle: SimpleQueue[Remote] = SimpleQueue()
        remotes = self._remotes
        for remote in remotes:
            idle.put(remote)
        opening = threading.Lock()
        failed = threading.Event()

        def run(item: Item) -> Value | None:
            with opening:
                if idle.empty() and len(remotes) < self._max_count:
                    try:
                        remotes.append(self._another())
                        idle.put(remotes[-1])
                    except RemoteError:
                        self._max_count = len(remotes)
                remote = idle.get()
            try:
                if not failed.is_set():
                    with suppress(FileError):
                        return work(remote, item)
                failed.set()
                return None
            except RemoteError:
                failed.set()
                raise
            finally:
                idle.put(remote)

        with ThreadPoolExecutor(self._count) as threads:
            try:
                yield from threads.map(run, items)
            finally:
                self._count = max(1, self._count // 2) if failed.is_set() else min(self._count + 1, self._max_count)
                failed.set()

    def _another(self) -> Remote:
        if isinstance(self._remote, Shareable):
            return self._remote.shared()
        remote = connect(self._endpoint)
        self._logins.callback(remote.close)
        return remote
