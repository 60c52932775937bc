"""Ranks the lines from this member to the others, and decides which copies of a chunk may lag. Pure.

Lines are compared with each other, so members that are equally far apart or equally busy share one *tier*.
cluster/DESIGN.md, "Distant members and slow lines", has the reasons.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from raftmft.coordination.distance import is_farther

FAST_BYTES_PER_S = 16e6
"""A line with this rate is never slow. It is somewhat more than 100 Mbit/s."""
SLOW_FACTOR = 4
TYPICAL_BYTES = 1 << 20
QUEUE_S = 0.03
"""How much traffic one connection may queue in front of a slow line. Linux allows up to twice as much."""

# The range of limits for socket buffers. By default, Linux lets a program ask for no more than 208 KiB.
MIN_WINDOW_BYTES = 16 << 10
MAX_WINDOW_BYTES = 200 << 10


class Line(NamedTuple):
    """The line to one member, which is in `zone`."""

    round_trip_s: float = 0.0
    bytes_per_s: float = math.inf
    zone: str = ""

    @property
    def chunk_s(self) -> float:
        """How long a full chunk occupies the line, or 0.0 if the line is fast."""
        return TYPICAL_BYTES / self.bytes_per_s if self.bytes_per_s < FAST_BYTES_PER_S else 0.0

    @property
    def window_bytes(self) -> int:
        """The size of socket buffers with which content does not delay Raft and gossip, or 0 for no limit."""
        window = self.bytes_per_s * (self.round_trip_s + QUEUE_S)
        return max(MIN_WINDOW_BYTES, 1 << round(math.log2(window))) if window <= MAX_WINDOW_BYTES else 0

    def is_slower(self, other: Line) -> bool:
        """Returns whether this line has a clearly lower rate."""
        return self.bytes_per_s < min(FAST_BYTES_PER_S, other.bytes_per_s / SLOW_FACTOR)


_NEAR = Line()


@dataclass(frozen=True, slots=True)
class LineMap:
    """What this member knows about its lines. In one data center, all fields are empty."""

    remote: Mapping[str, Line] = field(default_factory=dict)
    """The lines that are long or not fast, whatever the others are."""
    tiers: Mapping[str, int] = field(default_factory=dict)
    """A rank from 1 for each line that is clearly worse than the best."""
    slow: frozenset[str] = frozenset()
    """The members whose lines have a clearly lower rate than the fastest."""

    def line(self, member: str) -> Line:
        """Returns the line to a member."""
        return self.remote.get(member, _NEAR)

    def tier(self, member: str) -> int:
        """Returns a key that sorts near members first."""
        return self.tiers.get(member, 0)

    def may_lag(
        self, owners: Sequence[str], others: Sequence[str], need: int, most: int
    ) -> tuple[list[str], list[str]]:
        """Returns the owners that a put should not wait for, and the stand-ins that it needs instead.

        `owners` and `others` are the usable members in rank. The put needs `need` copies. `most` is the number of
        owners beyond the write quorum, so distance never moves a copy of the quorum to another zone.
        """
        tiers = sorted(map(self.tier, [*owners, *others]))
        if not 0 < need < len(tiers):
            return [], []
        quorum_tiers = sorted(map(self.tier, owners), reverse=True)[most:]
        worst_awaited_tier = max([tiers[need - 1], *quorum_tiers])
        lagging = [owner for owner in owners if self.tier(owner) > worst_awaited_tier]
        lacking = max(0, need - len(owners) + len(lagging)) if lagging else 0
        return lagging, sorted(others, key=self.tier)[:lacking]

    def in_order(self, members: Sequence[str]) -> list[str]:
        """Returns the members in the order of a chain: near ones first, and remote ones of a zone together."""
        zones = [self.line(member).zone for member in members]
        return sorted(members, key=lambda member: (self.tier(member), zones.index(self.line(member).zone)))

    def small_chain(self, members: Sequence[str], need: int) -> list[str]:
        """Returns those of the members that should get a small chunk along a chain, so that it leaves the site once.

        There are none if the put might then wait for two long lines in a row.
        """
        remote = [member for member in members if member in self.remote]
        zones = {self.remote[member].zone for member in remote}
        needs_at_most_one_remote = need <= len(members) - len(remote) + 1
        return remote if needs_at_most_one_remote or (len(zones) == 1 and "" not in zones) else []


def map_lines(zones: Mapping[str, str], round_trips_s: Mapping[str, float], rates: Mapping[str, float]) -> LineMap:
    """Ranks the lines to the members in `zones`. One without a measured rate counts as equal to the fastest."""
    fastest = Line(0.0, max(rates.values(), default=math.inf))
    lines = {
        member: Line(round_trips_s.get(member, 0.0), rates.get(member, fastest.bytes_per_s), zone)
        for member, zone in zones.items()
    }
    remote = {member: line for member, line in lines.items() if line.chunk_s or is_farther(line.round_trip_s, 0.0)}
    if not remote:
        return LineMap()
    slow = frozenset(member for member, line in lines.items() if line.is_slower(fastest))
    delays_s = {member: line.round_trip_s + (line.chunk_s if member in slow else 0.0) for member, line in lines.items()}
    ordered = sorted(lines, key=delays_s.__getitem__)
    tiers: dict[str, int] = {}
    tier = 0
    best = lines[ordered[0]]
    for member in ordered:
        if lines[member].is_slower(best) or is_farther(lines[member].round_trip_s, best.round_trip_s):
            tier += 1
            best = lines[member]
        if tier:
            tiers[member] = tier
    return LineMap(remote, tiers, slow)
