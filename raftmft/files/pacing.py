"""Enforces bandwidth limits in a worker. A channel of a limited session transfers only bytes leased from the leader.

coordination/bandwidth.py explains the leases. Bytes are paid for before they are stored or sent, so a client that
disconnects owes nothing. A channel requests the bytes that it is waiting for plus as many as it has transferred
recently, so it rarely waits while it is below its limit. There are no timers or messages while all limited channels are
idle.
"""

from __future__ import annotations

import asyncio
import itertools
import math
import random
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable

from raftmft.coordination.bandwidth import LEASE_S, round_s
from raftmft.wire import leases
from raftmft.wire.leases import MAX_AMOUNTS, Amount, Note
from raftmft.wire.worker.bandwidth import Lease, Limited, Want
from raftmft.wire.worker.message import WorkerMessage

LATELY_S = 0.25
IDLE_S = 0.3
"""A channel that has transferred nothing for this long returns its leased bytes."""
ASK_AGAIN_S = 0.1
MAX_WANTS_A_ROUND = 3


class Pace:
    """Paces one direction of one channel. Only one task may use it at a time."""

    def __init__(self, pacer: Pacer, session: int, direction: int) -> None:
        self._pacer = pacer
        self._key = (session, direction)
        self.number = next(pacer.numbers)
        self.direction = direction
        self.user = ""
        self._held = self._awaited = 0
        self._good_until_s = self._moved_s = self._lately = 0.0
        self._is_closed = False
        self.changed = asyncio.Event()

    @property
    def is_limited(self) -> bool:
        """Whether a bandwidth limit currently applies."""
        return self._key in self._pacer.limited

    async def pieces(self, data: bytes | bytearray | memoryview) -> AsyncIterator[memoryview]:
        """Yields the bytes in pieces, each as soon as it is paid for. Stops early after `close`."""
        rest = memoryview(data)
        while rest and (size := await self._some(len(rest))):
            yield rest[:size]
            rest = rest[size:]

    async def pay(self, size: int) -> bool:
        """Waits until `size` bytes are paid for.

        Returns False after `close`. Cancellation does not refund any bytes.
        """
        while size and not self._is_closed:
            size -= await self._some(size)
        return not self._is_closed

    def close(self) -> None:
        """Ends all waiting, because the channel is closed."""
        self._is_closed = True
        self.changed.set()

    async def _some(self, most: int) -> int:
        while not self._is_closed:
            if not self.is_limited:
                return most
            now = self._pacer.clock()
            if self._held and now < self._good_until_s:
                size = min(most, self._held)
                self._held -= size
                self._lately = self._moved_lately(now) + size
                self._moved_s = now
                return size
            self.user = self._pacer.limited[self._key]
            self._awaited = most
            self.changed.clear()
            self._pacer.waits(self)
            try:
                await self.changed.wait()
            finally:
                self._awaited = 0
        return 0

    def _moved_lately(self, now: float) -> float:
        return self._lately * math.exp((self._moved_s - now) / LATELY_S)

    # --- for the pacer ---------------------------------------------------------------------------
    def is_idle(self, now: float) -> bool:
        """Returns whether the channel needs no more leases."""
        return self._is_closed or (not self._awaited and now - self._moved_s > IDLE_S)

    def wanted(self, now: float) -> int:
        """Returns the number of bytes to request."""
        return max(0, self._awaited + int(self._moved_lately(now)) - self._held)

    def leased(self, size: int, good_until_s: float) -> None:
        """Adds a lease, which also renews the rest of the previous one."""
        self._held += size
        self._good_until_s = good_until_s
        self.changed.set()

    def give_back(self, now: float) -> int:
        """Gives up the leased bytes if the channel is idle or the lease has expired, and returns their number."""
        size = self._held if self.is_idle(now) or now >= self._good_until_s else 0
        self._held -= size
        return size


class Pacer:
    """Requests leases for all channels of a worker. `notify` sends to the node, and `receive` handles its messages."""

    def __init__(self, notify: Callable[[Want], None], clock: Callable[[], float] = time.monotonic) -> None:
        self._notify = notify
        self.clock = clock
        self.numbers = itertools.count()
        self.limited: dict[tuple[int, int], str] = {}
        """The user of each limited session, by session and direction."""
        self._active: dict[int, Pace] = {}
        self._unused: Counter[tuple[str, int]] = Counter()
        self._timer: asyncio.TimerHandle | None = None
        self._is_hurried = False
        self._asked_s = -math.inf

    def paces(self, session: int) -> tuple[Pace, Pace]:
        """Returns the upload and download paces for a new channel."""
        return Pace(self, session, leases.UP), Pace(self, session, leases.DOWN)

    def receive(self, message: WorkerMessage) -> None:
        """Handles a notification from the node."""
        if isinstance(message, Limited):
            self.limited = {(session, direction): user for session, user, direction in message.sessions}
            for pace in self._active.values():
                if not pace.is_limited:
                    pace.changed.set()
        elif isinstance(message, Lease):
            note = message.note
            for number, user, direction, size in note.amounts:
                if number in self._active:
                    self._active[number].leased(size, note.asked_s + LEASE_S)
                else:
                    self._unused[user, direction] += size
            self._ask_soon()

    def waits(self, pace: Pace) -> None:
        """Schedules a request for a channel that has no valid lease left."""
        self._active[pace.number] = pace
        self._ask_soon()

    def _ask_soon(self) -> None:
        if self._is_hurried:
            return
        if self._timer is not None:
            self._timer.cancel()
        self._is_hurried = True
        pause_s = self._asked_s + round_s(len(self._active)) / MAX_WANTS_A_ROUND - self.clock()
        self._timer = asyncio.get_running_loop().call_later(max(0.0, pause_s), self._ask)

    def _ask(self) -> None:
        now = self._asked_s = self.clock()
        wants = []
        for pace in list(self._active.values()):
            if size := pace.give_back(now):
                self._unused[pace.user, pace.direction] += size
            if pace.is_idle(now):
                del self._active[pace.number]
            elif size := pace.wanted(now):
                wants.append(Amount(pace.number, pace.user, pace.direction, size))
        if len(wants) > MAX_AMOUNTS:
            wants = random.sample(wants, MAX_AMOUNTS)
        unused = [Amount(0, *whose, size) for whose, size in self._unused.most_common(MAX_AMOUNTS)]
        self._unused.clear()
        self._notify(Want(Note("", now, wants, unused)))
        self._is_hurried = False
        self._timer = asyncio.get_running_loop().call_later(ASK_AGAIN_S, self._ask) if self._active else None
