"""How bandwidth is shared out. No part of the replicated state: it lives in the leader's memory, for one term.

Theory. Each limit is a token bucket, and only the leader has buckets. A channel of a limited user says how many bytes
it wants. In each *round* the leader shares out what the buckets hold, as *leases*: so many bytes, good for LEASE_S from
when they were asked for. A leased byte is taken from every bucket that covers its user, and what was not used is given
back. So in any T seconds at most rate * (T + BURST_S) + 1 bytes more are leased than given back, however many sessions
come and go. Leases are of bytes, not of rates, so that a new leader need not know them: its buckets begin empty.

Shares are max-min fair, by progressive filling: first among users, then among the channels of each.
"""

from __future__ import annotations

import heapq
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

LEASE_S = 1.0
BURST_S = 0.25
"""A bucket holds what flows in this time, and one byte, without which the lowest rates never reach a whole one."""
FULL_AFTER_S = BURST_S + 1
MIN_ROUND_S, MAX_ROUND_S, ROUND_PER_CHANNEL_S = 0.05, 0.2, 0.0004

Limits = Callable[[str], Mapping[str, int]]
"""Of a user: bytes a second, by the key of each limit that covers it."""


class Claim(NamedTuple):
    """So many bytes are wanted, and count against each of these limits."""

    size: int
    keys: tuple[str, ...]


def round_s(channels: int) -> float:
    """The time between two rounds: longer where each is much work."""
    return min(MAX_ROUND_S, max(MIN_ROUND_S, channels * ROUND_PER_CHANNEL_S))


def share(claims: Sequence[Claim], room: Mapping[str, int]) -> list[int]:
    """What each claim gets of the bytes that the limits have room for. One gets less than it wants only if a limit of
    its is used up, of which no other got more; but bytes that cannot be divided go to the first.
    """
    left, given = dict(room), [0] * len(claims)
    rising: dict[str, set[int]] = defaultdict(set)
    for number, claim in enumerate(claims):
        for key in claim.keys:
            rising[key].add(number)
    # All shares rise together. Each stop is a level at which a claim is met, or a limit (-1) may be used up.
    stops = [(claim.size, number, "") for number, claim in enumerate(claims)]
    stops += [(left[key] // len(numbers), -1, key) for key, numbers in rising.items()]
    heapq.heapify(stops)
    unsettled = set(range(len(claims)))
    while unsettled:
        level, met, limit = heapq.heappop(stops)
        stopped = unsettled & (rising[limit] if met < 0 else {met})
        if met < 0 and stopped and left[limit] // len(stopped) > level:
            heapq.heappush(stops, (left[limit] // len(stopped), -1, limit))
            continue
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
    """Those of all limits in one direction, empty at `began_s`. Times never go back."""

    def __init__(self, limits: Limits, began_s: float) -> None:
        self._limits, self._began_s = limits, began_s
        self._levels: dict[str, tuple[float, float]] = {}  # bytes, and when; full ones are forgotten

    def lease(self, wants: Sequence[tuple[str, int]], now_s: float) -> list[int]:
        """One round: the bytes for each channel, which is given as its user and the bytes that it wants."""
        channels: dict[str, list[int]] = defaultdict(list)
        for number, (user, _) in enumerate(wants):
            channels[user].append(number)
        limits = {user: self._limits(user) for user in channels}
        levels = {key: self._level(key, rate, now_s) for rates in limits.values() for key, rate in rates.items()}
        claims = [Claim(sum(wants[n][1] for n in numbers), tuple(limits[user])) for user, numbers in channels.items()]
        shares = share(claims, {key: int(level) for key, level in levels.items()})
        leases = [0] * len(wants)
        for (user, numbers), size in zip(channels.items(), shares, strict=True):
            for key in limits[user]:
                levels[key] -= size
            parts = share([Claim(wants[number][1], (user,)) for number in numbers], {user: size})
            for number, part in zip(numbers, parts, strict=True):
                leases[number] = part
        self._levels = {key: kept for key, kept in self._levels.items() if now_s - kept[1] < FULL_AFTER_S}
        self._levels.update((key, (level, now_s)) for key, level in levels.items())
        return leases

    def take_back(self, user: str, size: int) -> None:
        """So many leased bytes will never be used."""
        for key in self._limits(user):
            if key in self._levels:
                level, at_s = self._levels[key]
                self._levels[key] = level + size, at_s

    def _level(self, key: str, rate: int, now_s: float) -> float:
        level, at_s = self._levels.get(key, (0.0, self._began_s))
        return min(rate * BURST_S + 1, level + rate * (now_s - at_s))
