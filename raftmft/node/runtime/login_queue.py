"""The stages at which logins wait on a node (node/DESIGN.md, "The login queue").

A login that gets no place raises Overloaded. That is not a Rejected, so no protocol reports it as a wrong credential,
and nothing records it as a failed login.
"""

from __future__ import annotations

import logging
import os
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial

import trio

from raftmft.errors import Overloaded
from raftmft.logs.lines import fields
from raftmft.logs.rate_limit import LimitedLog
from raftmft.node.runtime import meters
from raftmft.wire.fair_queue import MAX_WAIT_S, FairQueue, Waiter, key_of

log = logging.getLogger(__name__)

HASH_THREADS = 2
MAX_WAITING_PASSWORDS = 1024
LONG_WAIT_S = 5.0
RUSH_WAITING = 16
RUSH_NICENESS = 5
"""At this priority, a hash gets a quarter of a core that a transfer needs too."""


@dataclass(slots=True)
class _Client:
    requests: int = 0
    parked: int = 0
    has_left: bool = False
    on_leaving: list[Callable[[], None]] = field(default_factory=list)


class PendingLogins:
    """The clients whose logins this node is working on, by address and port."""

    def __init__(self) -> None:
        self._clients: dict[str, _Client] = {}

    def __contains__(self, address: object) -> bool:
        return address in self._clients

    def begin(self, address: str) -> Callable[[], None]:
        """Registers a request, and returns the function to call at its end."""

        def end() -> None:
            client.requests -= 1
            if not client.requests:
                del self._clients[address]

        client = self._clients.setdefault(address, _Client())
        client.requests += 1
        return end

    def left(self, address: str) -> None:
        """Ends the present and future waits of the requests of a client that has disconnected."""
        if (client := self._clients.get(address)) is not None:
            client.has_left = True
            for callback in client.on_leaving:
                callback()

    def has_left(self, address: str) -> bool:
        """Whether `left` was called during the client's current requests."""
        return address in self._clients and self._clients[address].has_left

    def is_parked(self, address: str) -> bool:
        """Whether the client is at a slow stage, where it does not count toward `login.max_startups`."""
        return address in self._clients and self._clients[address].parked > 0

    @contextmanager
    def parked(self, address: str, on_leaving: Callable[[], None] = lambda: None) -> Iterator[None]:
        """Marks a slow stage. `on_leaving` is called if the client has left or leaves during the block."""
        client = self._clients.get(address) or _Client()
        client.parked += 1
        client.on_leaving.append(on_leaving)
        try:
            if client.has_left:
                on_leaving()
            yield
        finally:
            client.parked -= 1
            client.on_leaving.remove(on_leaving)


class LoginStage:
    """One of meters.LOGIN_STAGES. Its clients are parked in `pending`, if that is given."""

    def __init__(
        self, name: str, queue: FairQueue, pending: PendingLogins | None = None, *, max_wait_s: float = MAX_WAIT_S
    ) -> None:
        self.name = name
        self.queue = queue
        self.max_wait_s = max_wait_s
        self._pending = pending or PendingLogins()
        self._long_waits = LimitedLog(log, logging.INFO)
        self._turned_away = LimitedLog(log)

    @asynccontextmanager
    async def turn(self, address: str) -> AsyncIterator[None]:
        """Holds a place during the block. Raises Overloaded. If a place is free, this is not a checkpoint."""
        woken = trio.Event()
        waiter = Waiter(key_of(address), woken.set)
        self.queue.join(waiter)
        try:
            with self._pending.parked(address, partial(self.queue.turn_away, waiter)):
                if not woken.is_set():
                    await self._wait(woken, address)
                if not waiter.has_place:
                    if self._pending.has_left(address):
                        self.count_abandoned()
                    else:
                        self._count_turned_away(address)
                    raise Overloaded
                yield
        finally:
            self.queue.leave(waiter)

    def count_abandoned(self) -> None:
        """Counts a client that has disconnected while it waited."""
        meters.LOGINS_ABANDONED[self.name].inc()

    def _count_turned_away(self, address: str) -> None:
        meters.LOGINS_TURNED_AWAY[self.name].inc()
        self._turned_away.say(
            "the login queue is overloaded, with %d waiting for %s; told %s to try again",
            self.queue.waiting,
            meters.LOGIN_STAGES[self.name],
            address,
            extra=fields(address=address, reason=self.name),
        )

    async def _wait(self, woken: trio.Event, address: str) -> None:
        began_s = trio.current_time()
        with meters.LOGINS_QUEUED[self.name].track_inprogress(), trio.move_on_after(self.max_wait_s):
            await woken.wait()
        waited_s = trio.current_time() - began_s
        meters.LOGIN_WAITS.observe(waited_s)
        if waited_s >= LONG_WAIT_S:
            self._long_waits.say(
                "a login waited %.0f s for %s; %d are still in the login queue",
                waited_s,
                meters.LOGIN_STAGES[self.name],
                self.queue.waiting,
                extra=fields(address=address, reason=self.name),
            )


class LoginQueue:
    """The stages after the handshake. Together, they hold fewer requests than the lane LOGINS has slots."""

    def __init__(self) -> None:
        self.pending = pending = PendingLogins()
        self.penalty = LoginStage("penalty", FairQueue(96, 16, max_waiting=512), pending)
        self.repeated = LoginStage("penalty", FairQueue(64, 16, max_waiting=128), pending)
        self.password = LoginStage("password", FairQueue(HASH_THREADS, max_waiting=MAX_WAITING_PASSWORDS), pending)
        self.directory = LoginStage("directory", FairQueue(64, 16, max_waiting=1024), pending)
        self.link = LoginStage("link", FairQueue(16, 2, max_waiting=512), pending)
        self.commit = LoginStage("commit", FairQueue(128, max_waiting=1024))
        self._threads = trio.CapacityLimiter(HASH_THREADS)

    async def hash[Result](
        self, address: str, work: Callable[..., Result], *args: object, on_turn: Callable[[], None] = lambda: None
    ) -> Result:
        """Runs a slow hash in a thread at the client's turn, with a lower priority in a rush. Raises Overloaded."""
        async with self.password.turn(address):
            on_turn()
            return await self.hash_next(work, *args)

    async def hash_next[Result](self, work: Callable[..., Result], *args: object) -> Result:
        """Runs a slow hash ahead of the waiting clients, for one that has just had its turn."""
        if self.password.queue.waiting >= RUSH_WAITING:
            work = partial(_at_lower_priority, work)
        return await trio.to_thread.run_sync(work, *args, limiter=self._threads)


def _at_lower_priority[Result](work: Callable[..., Result], *args: object) -> Result:
    """Uses a thread of its own, because trio reuses its threads, and none can get its priority back."""

    def lower() -> None:
        with suppress(OSError):
            os.nice(RUSH_NICENESS)

    with ThreadPoolExecutor(1, initializer=lower) as thread:
        return thread.submit(work, *args).result()
