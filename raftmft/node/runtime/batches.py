"""Collects records, such as ends of reads and refused logins, into batches of limited size and delay."""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable

import trio

from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.node.runtime.tasks import note_run

log = logging.getLogger(__name__)


class Batcher[Item]:
    """Collects items and passes them to `flush` within `delay_s`, at most `most_at_once` at a time.

    An item that arrives during a flush waits for its own delay, so a steady stream causes one batch per delay. Items
    are kept while `flush` fails. Beyond `most_waiting`, the oldest are dropped and counted in `dropped`.
    """

    def __init__(
        self, flush: Callable[[list[Item]], Awaitable[None]], *, delay_s: float, most_at_once: int, most_waiting: int
    ) -> None:
        self._flush = flush
        self.delay_s = delay_s
        self._most_at_once = most_at_once
        self._most_waiting = most_waiting
        self._items: list[Item] = []
        self._wake = trio.Event()
        self._due = 0.0
        self._in_progress: set[trio.Event] = set()
        self.dropped = 0

    def add(self, item: Item) -> None:
        """Adds an item to the next batch."""
        self._items.append(item)
        if len(self._items) > self._most_waiting:
            del self._items[0]
            self.dropped += 1
        if not self._wake.is_set():
            self._due = trio.current_time() + self.delay_s
            self._wake.set()

    async def run(self) -> None:
        """Sends batches until cancelled. Call `finish` afterwards to send the remaining items."""
        while True:
            await self._wake.wait()
            await trio.sleep_until(self._due)
            self._wake = trio.Event()
            await self.finish()
            note_run()

    async def finish(self) -> None:
        """Sends the items that are waiting now, and keeps those that cannot be sent.

        It also waits for earlier calls, so that what the caller commits next cannot overtake their items.
        """
        earlier = list(self._in_progress)
        sent = trio.Event()
        self._in_progress.add(sent)
        try:
            await self._send()
        finally:
            self._in_progress.remove(sent)
            sent.set()
        for other in earlier:
            await other.wait()

    async def _send(self) -> None:
        left = len(self._items)
        while left > 0 and self._items:
            batch = self._items[: self._most_at_once]
            del self._items[: len(batch)]
            left -= len(batch)
            try:
                await self._flush(batch)
            except RaftmftError as error:
                self._items[:0] = batch
                self._due = trio.current_time() + self.delay_s
                self._wake.set()
                log.warning(
                    "%d records could not be committed yet: %s",
                    len(self._items),
                    error,
                    extra=fields(count=len(self._items)),
                )
                return
