"""Limits the connection rate of each address. Each node counts separately, and callers supply the time."""

from __future__ import annotations

import ipaddress
from collections import OrderedDict

from raftmft.core.identity.credentials.bans import Address

BURST_S = 2.0
"""An idle address may open a burst of as many connections as its rate allows in this time."""
MAX_DELAY_S = 4.0
"""The longest delay for a connection above the rate. If it would have to wait longer, it is refused.

Ports never reach it, because their connections wait in the login queue and take their tokens one at a time.
"""
MAX_ADDRESSES = 16_384
"""Beyond this many addresses, the least recently active one is forgotten, which can only work in its favor."""
HTTPS_RATE_FACTOR = 4
"""Browsers open several connections at once, and scripts open one for each request."""
IPV6_PREFIX = 64
"""An IPv6 customer has at least a /64, so that prefix counts as one address."""


class AddressRates:
    """A token bucket for each address. It gains `rate` tokens per second, and has a capacity of BURST_S seconds."""

    def __init__(self, *, burst_s: float = BURST_S, max_delay_s: float = MAX_DELAY_S) -> None:
        # Each bucket is represented only by the time at which it will be full again (GCRA, ITU-T I.371).
        self._full_at: OrderedDict[int | Address, float] = OrderedDict()
        self.burst_s = burst_s
        self.max_delay_s = max_delay_s

    def __len__(self) -> int:
        return len(self._full_at)

    def take(self, address: Address, rate: float, now_s: float) -> float | None:
        """Counts a connection and returns its delay in seconds. Returns None, without counting, if it is refused."""
        key = address_key(address)
        full_at = max(now_s, self._full_at.get(key, now_s)) + 1 / rate
        wait_s = full_at - now_s - self.burst_s
        if wait_s > self.max_delay_s:
            self._full_at.move_to_end(key)
            return None
        self._full_at[key] = full_at
        self._full_at.move_to_end(key)
        while len(self._full_at) > MAX_ADDRESSES or next(iter(self._full_at.values())) <= now_s:
            self._full_at.popitem(last=False)
        return max(0.0, wait_s)


def address_key(address: Address) -> int | Address:
    """Returns what counts as one address."""
    if isinstance(address, ipaddress.IPv6Address):
        return int(address) >> (128 - IPV6_PREFIX) | 1 << 128
    return address
