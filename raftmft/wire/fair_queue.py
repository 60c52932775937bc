"""The bounded queue in which logins wait, with turns that rotate between the clients' addresses. It performs no I/O.

Each address has its own line. A free place goes to the first waiter of the address whose turn it is, so a client waits
for at most one login of each other address. A full queue turns away the newest waiter of the longest line.
node/runtime/login_queue.py adapts it to trio, and protocols/login_queue.py to asyncio.
"""

from __future__ import annotations

import math
from collections import Counter, OrderedDict
from collections.abc import Callable
from dataclasses import dataclass

from raftmft.core.identity.credentials.bans import parse_host

MAX_WAITING = 2048
MAX_WAIT_S = 60.0
"""Longer than the timeouts of many clients, which leave by themselves. Those without one rarely retry."""


@dataclass(eq=False, slots=True)
class Waiter:
    """One login. `wake` is called once, when it gets a place or is turned away, and must not use the queue."""

    key: bytes
    wake: Callable[[], object]
    has_place: bool = False


def key_of(address: str) -> bytes:
    """Returns the line for a host, with or without a port. An IPv6 /64 counts as one address."""
    host = parse_host(address)
    return b"" if host is None else host.packed[:8]


class FairQueue:
    """Grants at most `places` at a time, and `places_of_address` to one address. `waiting` counts the others."""

    def __init__(self, places: float, places_of_address: float = math.inf, max_waiting: int = MAX_WAITING) -> None:
        self.places = places
        self.places_of_address = places_of_address
        self.max_waiting = max_waiting
        self.waiting = self.taken = 0
        self._lines: dict[bytes, OrderedDict[Waiter, None]] = {}
        self._ready: OrderedDict[bytes, None] = OrderedDict()  # the lines that may get a place, the next one first
        self._taken_by: Counter[bytes] = Counter()

    def join(self, waiter: Waiter) -> None:
        """Adds a waiter, which may be woken immediately. Call `leave` for it exactly once, whatever the result."""
        own = self._lines.setdefault(waiter.key, OrderedDict())
        own[waiter] = None
        self.waiting += 1
        self._update(waiter.key)
        self.grant(self.places - self.taken)
        if self.waiting > self.max_waiting:
            longest = max(own, *self._lines.values(), key=len)
            self.turn_away(next(reversed(longest)))

    def leave(self, waiter: Waiter) -> None:
        """Frees the waiter's place, or takes it out of its line."""
        if not waiter.has_place:
            self._remove(waiter)
            return
        self.taken -= 1
        self._taken_by[waiter.key] -= 1
        if not self._taken_by[waiter.key]:
            del self._taken_by[waiter.key]
        self._update(waiter.key)
        self.grant(self.places - self.taken)

    def turn_away(self, waiter: Waiter) -> None:
        """Wakes a waiter without a place. Does nothing unless it is waiting."""
        if self._remove(waiter):
            waiter.wake()

    def grant(self, count: float) -> None:
        """Gives places to the next `count` waiters, regardless of `places`."""
        while count > 0 and self._ready:
            key, _ = self._ready.popitem(last=False)
            waiter = next(iter(self._lines[key]))
            waiter.has_place = True
            self.taken += 1
            self._taken_by[key] += 1
            self._remove(waiter)
            waiter.wake()
            count -= 1

    def _remove(self, waiter: Waiter) -> bool:
        line = self._lines.get(waiter.key)
        if line is None or waiter not in line:
            return False
        del line[waiter]
        self.waiting -= 1
        if not line:
            del self._lines[waiter.key]
        self._update(waiter.key)
        return True

    def _update(self, key: bytes) -> None:
        if key in self._lines and self._taken_by[key] < self.places_of_address:
            self._ready.setdefault(key)
        else:
            self._ready.pop(key, None)
