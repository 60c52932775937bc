"""How logins wait in a process that uses asyncio: for a place in a fair queue, and for CPU time."""

from __future__ import annotations

import asyncio
import heapq
import itertools
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from functools import lru_cache

from raftmft.errors import Overloaded
from raftmft.wire.fair_queue import MAX_WAIT_S, FairQueue, Waiter, key_of

LEAST_STEPS = 4
CPU_PER_STEP_S = 0.004
"""A step takes up to a millisecond, so handshakes get about a quarter of a worker that transfers would saturate."""
STEPS_PER_TICKET = 24
"""Enough for an ordinary login. A client that sends more goes to the end of the line."""


@asynccontextmanager
async def turn(queue: FairQueue, address: str, max_wait_s: float = MAX_WAIT_S) -> AsyncIterator[None]:
    """Holds a place in the queue during the block. Raises Overloaded if the client is turned away."""
    woken = asyncio.Event()
    waiter = Waiter(key_of(address), woken.set)
    queue.join(waiter)
    try:
        if not woken.is_set():
            with suppress(TimeoutError):
                await asyncio.wait_for(woken.wait(), max_wait_s)
        if not waiter.has_place:
            raise Overloaded
        yield
    finally:
        queue.leave(waiter)


class HandshakeSteps:
    """Limits the work for clients that have not logged in, in each iteration of the event loop.

    A *step* processes the input that has arrived on one connection, so a silent or slow client delays nobody. The
    lowest ticket goes first: in a rush, logins complete one after the other instead of all at the end.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, cpu_s: Callable[[], float] = time.thread_time) -> None:
        self._loop = loop
        self._cpu_s = cpu_s
        self.tickets = itertools.count()
        self._waiting: list[tuple[int, Callable[[], object]]] = []
        self._left = LEAST_STEPS
        self._began_s: float | None = None

    def take(self, ticket: int, later: Callable[[], object]) -> bool:
        """Returns whether a step may run now. If not, `later` is called to run it. A ticket waits once at a time."""
        if self._began_s is None:
            self._begin_iteration()
        if self._left and not self._waiting:
            self._left -= 1
            return True
        heapq.heappush(self._waiting, (ticket, later))
        return False

    async def wait(self) -> None:
        """Returns when the caller may run a step."""
        may_run = asyncio.Event()
        if not self.take(next(self.tickets), may_run.set):
            await may_run.wait()

    def _begin_iteration(self) -> None:
        self._began_s = self._cpu_s()
        self._loop.call_soon(self._end_iteration)

    def _end_iteration(self) -> None:
        assert self._began_s is not None
        steps = max(LEAST_STEPS, int((self._cpu_s() - self._began_s) / CPU_PER_STEP_S))
        self._began_s = None
        self._left = LEAST_STEPS
        if self._waiting:
            for _ in range(min(steps, len(self._waiting))):
                self._loop.call_soon(heapq.heappop(self._waiting)[1])
            self._begin_iteration()


@lru_cache(1)
def handshake_steps(loop: asyncio.AbstractEventLoop) -> HandshakeSteps:
    """Returns the instance that all protocols on this loop share."""
    return HandshakeSteps(loop)
