"""Works on several objects of a bucket at the same time, each in a *lane*: a thread with a Remote of its own.

A refusal may be about the rate of requests instead of the object. Every failure therefore halves the number of lanes,
and is not reported: the caller repeats that object alone, when all lanes have ended.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Generator, Iterable
from concurrent.futures import ThreadPoolExecutor

from raftmft.outbound.remote.base import FileError, Remote, RemoteError, Shareable

MAX_LANES = 34
"""A batch of 100 files then takes three rounds."""


class Lanes:
    """The lanes of a connection. Nothing else may use `remote` while `map` runs."""

    def __init__(self, remote: Shareable) -> None:
        self._remote = remote
        self._count = MAX_LANES

    def map[Item, Value](self, work: Callable[[Remote, Item], Value], items: Iterable[Item]) -> Generator[Value | None]:
        """Yields the results in order, with None for a FileError and for the items that had not begun by then.

        Raises any other RemoteError of `work`. Once the generator is closed, all lanes have ended.
        """
        failed = threading.Event()

        def run(item: Item) -> Value | None:
            try:
                return None if failed.is_set() else work(self._remote.shared(), item)
            except RemoteError as error:
                failed.set()
                if isinstance(error, FileError):
                    return None
                raise

        with ThreadPoolExecutor(self._count) as threads:
            try:
                yield from threads.map(run, items)
            finally:
                self._count = max(1, self._count // 2) if failed.is_set() else min(self._count + 1, MAX_LANES)
                failed.set()
