"""Divides limited bandwidth among channels. The state is in the leader's memory for one term, and is not replicated.

Each limit is a token bucket, and only the leader has buckets. Each channel of a limited user requests a number of
bytes. In each *round*, the leader divides the tokens in the buckets into *leases*. A lease is a number of bytes that is
valid for LEASE_S from the time of the request. Leased bytes are taken from every bucket that covers the user, and
unused bytes are returned. In any T seconds, leased minus returned bytes are therefore at most rate * (T + BURST_S) + 1,
however many sessions start and end.

Leases grant bytes rather than rates, so a new leader does not need to know about existing leases. Its buckets start
empty.

Shares are max-min fair and are computed by progressive filling: first among users, then among each user's channels.
"""

from __future__ import annotations

import heapq
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

LEASE_S = 1.0
BURST_S = 0.25
"""A bucket's capacity in seconds of its rate. One byte is added, or the lowest rates would never reach a whole byte."""
FULL_AFTER_S = BURST_S + 1
"""An unused bucket is full after this time, even at a rate of one byte per second."""
MIN_ROUND_S = 0.05
MAX_ROUND_S = 0.2
ROUND_PER_CHANNEL_S = 0.0004
_NO_CLAIM = -1

Limits = Callable[[str], Mapping[str, int]]
"""Maps a user to the limits that cover it: bytes per second, by the key of the limit."""


class BandwidthClaim(NamedTuple):
    """A request for `size` bytes, which count against each of the limits in `keys`."""

    size: int
    keys: tuple[str, ...]


def round_s(channels: int) -> float:
    """Returns the time between two rounds. It grows with the number of channels, because each round takes more work."""
    return min(MAX_ROUND_S, max(MIN_ROUND_S, channels * ROUND_PER_CHANNEL_S))


def share(claims: Sequence[BandwidthClaim], room: Mapping[str, int]) -> list[int]:
    """Returns the bytes granted to each claim, given the bytes available under each limit in `room`.

    A claim gets less than it requested only if one of its limits is exhausted and no other claim under that limit got
    more. Bytes that cannot be divided evenly go to the first claims.
    """
    left = dict(room)
    given = [0] * len(claims)
    rising: dict[str, set[int]] = defaultdict(set)
    for number, claim in enumerate(claims):
        for key in claim.keys:
            rising[key].add(number)
    # All shares rise together. Each stop is a level at which a claim is satisfied or a limit may be exhausted.
    stops = [(claim.size, number, "") for number, claim in enumerate(claims)]
    stops += [(left[key] // len(numbers), _NO_CLAIM, key) for key, numbers in rising.items()]
    heapq.heapify(stops)
    unsettled = set(range(len(claims)))
    while unsettled:
        level, satisfied, limit = heapq.heappop(stops)
        if satisfied == _NO_CLAIM:
            stopped = unsettled & rising[limit]
            if stopped and left[limit] // len(stopped) > level:  # claims that stopped earlier have left more for these
                heapq.heappush(stops, (left[limit] // len(stopped), _NO_CLAIM, limit))
                continue
        else:
            stopped = unsettled & {satisfied}
        for number in stopped:
            unsettled.remove(number)
            given[number] = level
            for key in claims[number].keys:
                left[key] -= level
                rising[key].remove(number)
    for number, claim in enumerate(claims):
        rest = min([claim.size - given[number], *(left[key] for key in claim.keys)])
        given[number] += rest
        for key in claim.keys:
            left[key] -= rest
    return given


class Buckets:
    """The token buckets of all limits in one direction. They are empty at `began_s`. Time must not move backward."""

    def __init__(self, limits: Limits, began_s: float) -> None:
        self._limits = limits
        self._began_s = began_s
        self._levels: dict[str, tuple[float, float]] = {}  # (bytes, time); full buckets are dropped

    def lease(self, wants: Sequence[tuple[str, int]], now_s: float) -> list[int]:
        """Runs one round and returns the bytes leased to each channel. `wants` has each channel's user and request."""
        channels: dict[str, list[int]] = defaultdict(list)
        for number, (user, _) in enumerate(wants):
            channels[user].append(number)
        sizes = [size for _, size in wants]
        limits = {user: self._limits(user) for user in channels}
        levels = {key: self._level(key, rate, now_s) for rates in limits.values() for key, rate in rates.items()}
        claims = [
            BandwidthClaim(sum(sizes[n] for n in numbers), tuple(limits[user])) for user, numbers in channels.items()
        ]
        shares = share(claims, {key: int(level) for key, level in levels.items()})
        leases = [0] * len(wants)
        for (user, numbers), size in zip(channels.items(), shares, strict=True):
            for key in limits[user]:
                levels[key] -= size
            parts = share([BandwidthClaim(sizes[number], (user,)) for number in numbers], {user: size})
            for number, part in zip(numbers, parts, strict=True):
                leases[number] = part
        self._levels = {
            key: (level, at_s) for key, (level, at_s) in self._levels.items() if now_s - at_s < FULL_AFTER_S
        }
        self._levels.update((key, (level, now_s)) for key, level in levels.items())
        return leases

    def take_back(self, user: str, size: int) -> None:
        """Returns `size` unused leased bytes to the user's buckets."""
        for key in self._limits(user):
            if key in self._levels:
                level, at_s = self._levels[key]
                self._levels[key] = level + size, at_s

    def _level(self, key: str, rate: int, now_s: float) -> float:
        level, at_s = self._levels.get(key, (0.0, self._began_s))
        return min(rate * BURST_S + 1, level + rate * (now_s - at_s))
