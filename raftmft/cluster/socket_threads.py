"""Lends a non-blocking socket to threads, so that large transfers do not run on the event loop.

A thread waits for the socket only during the first TURN_S of its turn. It then returns what it has done, and the event
loop does the waiting. A slow or silent peer therefore occupies no thread, and cancellation is delayed by at most one
turn.
"""

from __future__ import annotations

import select
import socket
import time
from collections.abc import Callable
from contextlib import suppress

import trio

TURN_S = 0.02
MAX_THREADS = 16
"""Limits the turns in progress over all sockets. They do not count against trio's default limit, which syncs use."""

Wait = Callable[[int], bool]
"""Waits for a `select.poll` event of the socket. Returns False if the turn has ended."""

_limiter = trio.lowlevel.RunVar[trio.CapacityLimiter | None]("socket threads", None)


class SocketThreads:
    """Runs work on one socket in threads. The socket must be closed with `close`."""

    def __init__(self, sock: socket.socket, *, turn_s: float = TURN_S) -> None:
        self._sock = sock
        self.turn_s = turn_s
        self._turns = 0
        self._is_closed = False

    async def turn[T](self, work: Callable[[Wait], T]) -> T:
        """Calls `work` in a thread and returns its result. Once the thread has started, cancellation waits for it."""
        limiter = _limiter.get()
        if limiter is None:
            limiter = trio.CapacityLimiter(MAX_THREADS)
            _limiter.set(limiter)
        self._turns += 1
        try:
            return await trio.to_thread.run_sync(self._run, work, limiter=limiter)
        finally:
            self._turns -= 1
            if self._is_closed:
                self.close()

    def close(self) -> None:
        """Ends the connection. The descriptor stays open until no thread can use it, so that it is not reassigned."""
        self._is_closed = True
        if not self._turns:
            self._sock.close()
        else:
            with suppress(OSError):  # the peer may have ended it already
                self._sock.shutdown(socket.SHUT_RDWR)

    def _run[T](self, work: Callable[[Wait], T]) -> T:
        deadline = time.monotonic() + self.turn_s
        poll = select.poll()

        def wait(event: int) -> bool:
            poll.register(self._sock, event)
            left_s = deadline - time.monotonic()
            return left_s > 0 and bool(poll.poll(left_s * 1000))

        return work(wait)
