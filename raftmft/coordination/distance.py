"""The one measure of distance between members. Pure. cluster/DESIGN.md, "Distance", lists the consequences.

Distance is relative. Each member reports the round trip within which it reaches a majority of the voters, and the
shortest of these is the cluster's *base*. A member is *distant* if its own is clearly longer, or if it is behind a slow
line. Members that are all equally far apart are therefore all near.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

from raftmft.coordination.swim import MAX_SLOW_LINES, DistanceReport, member_tag

# A round trip is clearly longer than another if it exceeds it by MARGIN_S plus MARGIN_SHARE of it.
MARGIN_S = 0.005
MARGIN_SHARE = 0.5

RETURN_SHARE = 0.6
"""A distant member is near again below this share of the margin."""
SLOW_LINE_S = 0.1
"""The round trip that a slow line counts as."""
RELAY_FACTOR = 2
"""A relay's round trip counts this many times, because it also carries the handshake and all content."""


def is_farther(one_s: float, other_s: float, share: float = 1.0) -> bool:
    """Returns whether the first round trip is clearly longer than the second. `share` scales the margin."""
    return one_s - other_s > share * (MARGIN_S + MARGIN_SHARE * other_s)


def differ(one_s: float, other_s: float) -> bool:
    """Returns whether either round trip is clearly longer than the other."""
    return is_farther(one_s, other_s) or is_farther(other_s, one_s)


@dataclass(frozen=True, slots=True)
class Distances:
    """The distances as the member `me` knows them. A member that has not been measured counts as near."""

    me: str = ""
    round_trips_s: Mapping[str, float] = field(default_factory=dict)
    """From this member to each member, including itself."""
    to_majority_s: Mapping[str, float] = field(default_factory=dict)
    """From each live member to its nearest majority of the voters."""
    base_s: float = 0.0
    slow: frozenset[str] = frozenset()
    """The members behind a slow line."""
    distant: frozenset[str] = frozenset()
    """Those, and the members that are far from a majority of the voters."""
    outlying: frozenset[str] = frozenset()
    """Like `distant`, for a majority of all members. It does not depend on who votes, so it can decide that."""

    def reason(self, member: str) -> str:
        """Returns a clause that says why the member is distant, or "" if it is not."""
        if member in self.slow:
            return "its line is much slower than those between the other members"
        if member in self.distant:
            return f"its round trip to a majority takes {1000 * self.to_majority_s[member]:.0f} ms"
        return ""

    def extra_s(self, member: str) -> float:
        """Returns what the line from this member to another counts as, or 0.0 if the other is near."""
        round_trip_s = self.round_trips_s.get(member, 0.0)
        extra_s = round_trip_s if is_farther(round_trip_s, self.base_s) else 0.0
        crosses_slow_line = (member in self.slow) != (self.me in self.slow)
        return extra_s + SLOW_LINE_S if crosses_slow_line else extra_s

    def relay_delays_s(self, members: Collection[str], leader: str | None) -> dict[str, float]:
        """Returns what distance adds to a request of this member's client, by the member that serves it."""
        own_s = self.extra_s(leader or self.me)
        delays_s = {}
        for member in members:
            relay_s = self.extra_s(member)
            delays_s[member] = RELAY_FACTOR * relay_s + self._to_leader_s(member, leader) if relay_s else own_s
        return delays_s

    def gateway_delays_s(self, members: Collection[str], leader: str | None) -> dict[str, float]:
        """Like `relay_delays_s`, for the client of a gateway, which is assumed to be near the majority."""
        return {member: RELAY_FACTOR * self._away_s(member) + self._to_leader_s(member, leader) for member in members}

    def _to_leader_s(self, member: str, leader: str | None) -> float:
        return 0.0 if member == leader else max(self._away_s(member), self._away_s(leader or member))

    def _away_s(self, member: str) -> float:
        if member not in self.distant:
            return 0.0
        away_s = self.to_majority_s.get(member, 0.0)
        return away_s + SLOW_LINE_S if member in self.slow else away_s


def locate(
    round_trips_s: Mapping[str, float],
    members: Collection[str],
    voters: Collection[str],
    slow_lines: Collection[str] = (),
) -> DistanceReport | None:
    """Returns this member's report, or None until it has measured a majority. `round_trips_s` includes itself."""
    voters_s = _to_majority_s(round_trips_s, voters)
    members_s = _to_majority_s(round_trips_s, members)
    if voters_s is None:
        return None
    if members_s is None:
        members_s = voters_s
    # If most lines are slow, the cause is at this end.
    slow = sorted(slow_lines)[:MAX_SLOW_LINES] if 2 * len(slow_lines) < len(members) else []
    return DistanceReport(round(1e6 * voters_s), round(1e6 * members_s), tuple(map(member_tag, slow)))


def assess(
    before: Distances, round_trips_s: Mapping[str, float], positions: Mapping[str, DistanceReport | None]
) -> Distances:
    """Returns the current distances. `positions` has the report of each live member, including this one."""
    reported = {member: position for member, position in positions.items() if position is not None}
    voters_s = {member: position.voters_us / 1e6 for member, position in reported.items()}
    members_s = {member: position.members_us / 1e6 for member, position in reported.items()}
    base_s = min(voters_s.values(), default=0.0)
    if before.me in voters_s and not is_farther(voters_s[before.me], base_s):
        # This member is near the majority, so its own round trips stand in for those of members that report no
        # position yet.
        for member in (positions.keys() - reported.keys()) & round_trips_s.keys():
            voters_s[member] = max(round_trips_s[member], voters_s[before.me])
            members_s[member] = max(round_trips_s[member], members_s[before.me])
    tags = {tag for position in reported.values() for tag in position.slow_lines}
    slow = frozenset(member for member in positions if tags and member_tag(member) in tags)
    if 2 * len(slow) > len(positions):
        slow = frozenset()  # the reports contradict each other
    return Distances(
        me=before.me,
        round_trips_s=round_trips_s,
        to_majority_s=voters_s,
        base_s=base_s,
        slow=slow,
        distant=slow | _far(voters_s, before.distant),
        outlying=slow | _far(members_s, before.outlying),
    )


def _far(figures_s: Mapping[str, float], before: frozenset[str]) -> frozenset[str]:
    least_s = min(figures_s.values(), default=0.0)
    return frozenset(
        member
        for member, figure_s in figures_s.items()
        if is_farther(figure_s, least_s, RETURN_SHARE if member in before else 1.0)
    )


def _to_majority_s(round_trips_s: Mapping[str, float], group: Collection[str]) -> float | None:
    known_s = sorted(round_trips_s[member] for member in group if member in round_trips_s)
    return known_s[len(group) // 2] if len(known_s) > len(group) // 2 else None
