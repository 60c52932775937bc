"""Chooses the member that serves a new session. Pure: all inputs are arguments.

A session stays on the member that accepted it, unless another member's score (scores.py) is lower by more than the
*margin* for relaying to it. The scores include the sessions routed since the last reports, so that a burst of
connections does not all go to a member whose report is outdated.

The margin is small toward a member that has spare CPU and no clients of its own, so sessions through one address are
spread evenly. It is large toward a member at which clients arrive as often as here. A difference between the two is
then mostly chance or the delay of gossip, and passes by itself, while a relay costs CPU until its session ends.

Distance (distance.py) comes before the scores. A member at which it delays each request is considered only while all
nearer ones are so overloaded that a request would wait even longer there.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple, Protocol

from raftmft.coordination.distance import is_farther
from raftmft.coordination.scores import BUSY_SESSIONS, SATURATED, STANDARD_WEIGHT, RecentCount, scores
from raftmft.coordination.swim import DiskStatus, LoadReport

SERVING = ("active", "standby")
LOCAL_SLACK_SESSIONS = 0.5
"""The smallest margin."""
RELAY_SHARE = 0.25
"""The assumed cost of relaying a session, as a part of the cost of serving it. It counts when CPU is scarce."""
CHANCE_DEVIATIONS = 3.0
"""How many standard deviations of its session count a member may be ahead of another by chance."""
LIKE_MINDED_SHARE = 1 / 3
"""The other listeners see the same reports. This fraction of those with clients is assumed to route as this one."""
ARRIVALS_OVER_S = 10.0
ARRIVALS_FACTOR = 2
"""A member announces its load when a burst has grown by this factor, which limits the error of the others' view."""
LOW_DISK_BYTES = 64 << 20
"""A member with less free space, or with a full or stalled disk, is chosen only if there is no better one."""
RANKS = 4 * len(DiskStatus)
"""The number of values of `rank`: stalled or not, standby or not, and the state of the disk."""
SETTLE_S = 1.5
"""How long a routed session may take to appear in the reports: relaying, the report interval and gossip."""
TURN_S = 0.005
"""How long each active session of a saturated member is assumed to delay a request of another session."""
DISTANT_SCORE = 1e6
"""Added to the score that a distant member offers to a gateway, so that it comes last within its rank."""
STOPPING = "stopping"
STARTING = "starting"
"""A `hindrance` that will pass begins with one of these. The CLI of any version reads them, so they cannot change."""


class RoutingScore(NamedTuple):
    """A member's `rank` as a number below RANKS, its score, and what one more session adds to that."""

    rank: int
    score: float
    step: float


class RoutingCandidate(Protocol):
    """A member in the replicated member list (MemberSpec)."""

    @property
    def id(self) -> str: ...
    @property
    def mode(self) -> str: ...
    @property
    def weight(self) -> int: ...


def choose(
    members: Sequence[RoutingCandidate],
    loads: Mapping[str, LoadReport],
    routed_since_report: Mapping[str, int],
    self_id: str,
    leader: str | None = None,
    kept: float = 0.0,
    delays_s: Mapping[str, float] | None = None,
) -> str | None:
    """Returns the id of the member for a new session, or None if no member can serve one.

    `loads` has the last load of each live member, including this one. Members that are not in it or have no quorum are
    not considered. An active member whose disk responds is preferred to any standby. Witnesses and draining members are
    never chosen. `kept` is the number of its own clients that this member began to serve within about SETTLE_S.
    `delays_s` has the time that distance adds to a request, for each member in `loads`.
    """
    able = [member for member in members if member.id in loads and not hindrance(member, loads[member.id])]
    if not able:
        return None
    best_rank = min(rank(member, loads[member.id]) for member in able)
    weights = {member.id: max(1, member.weight) for member in able if rank(member, loads[member.id]) == best_rank}
    weights = _near_enough(weights, loads, delays_s)
    evenness = {member: _evenness(loads.get(self_id), loads[member]) for member in weights}
    listeners_with_clients = sum(evenness.values())
    like_minded = max(1.0, LIKE_MINDED_SHARE * listeners_with_clients)
    unreported = {
        member: count if member == self_id else like_minded * count for member, count in routed_since_report.items()
    }
    scored = scores(weights, loads, unreported, leader)

    def is_worth_relaying(member: str) -> bool:
        here = scored[self_id]
        there = scored[member]
        session = STANDARD_WEIGHT / weights[self_id]
        cost = RELAY_SHARE * min(1.0, there.charge) * (BUSY_SESSIONS + here.sessions)
        # The other member has probably kept as many sessions as this one since its report.
        chance = kept * session + CHANCE_DEVIATIONS * math.sqrt((here.sessions + session) * session)
        # A difference in pressure or in weight does not pass by itself.
        gap = max(0.0, min(1.0, here.charge - there.charge))
        likeness = evenness[member] * (1 - gap**2) * min(1.0, weights[self_id] / weights[member]) ** 2
        return here.value - there.value > LOCAL_SLACK_SESSIONS * session + cost + likeness * chance

    # Each listener breaks ties starting from its own position, so that they do not all pick the same member.
    return min(
        filter(is_worth_relaying, weights) if self_id in weights else weights,
        key=lambda member: (scored[member].value, member < self_id, member),
        default=self_id,
    )


def standing(
    members: Sequence[RoutingCandidate],
    loads: Mapping[str, LoadReport],
    self_id: str,
    leader: str | None = None,
    delays_s: Mapping[str, float] | None = None,
) -> RoutingScore | None:
    """Returns how a gateway should rate this member, or None if it cannot serve. The arguments are as for `choose`."""
    ranks = {
        member.id: rank(member, loads[member.id])
        for member in members
        if member.id in loads and not hindrance(member, loads[member.id])
    }
    if self_id not in ranks:
        return None
    weights = {member.id: max(1, member.weight) for member in members if ranks.get(member.id) == ranks[self_id]}
    is_stalled, is_standby, disk = ranks[self_id]
    score = scores(weights, loads, {}, leader)[self_id].value
    if self_id not in _near_enough(weights, loads, delays_s):
        score += DISTANT_SCORE
    group = (2 if is_stalled else 0) + (1 if is_standby else 0)  # sorts like the first two parts of the rank
    return RoutingScore(rank=group * len(DiskStatus) + disk, score=score, step=STANDARD_WEIGHT / weights[self_id])


def _near_enough(
    weights: dict[str, int], loads: Mapping[str, LoadReport], delays_s: Mapping[str, float] | None
) -> dict[str, int]:
    """Returns `weights` without the members whose distance costs more than the overload of the nearest ones."""
    if not delays_s or not any(delays_s.values()):
        return weights
    least_s = min(delays_s[member] for member in weights)
    nearest = {member for member in weights if not is_farther(delays_s[member], least_s)}
    totals_s = {}
    for member, score in scores(weights, loads, {}).items():
        totals_s[member] = delays_s[member]
        if score.charge >= SATURATED:
            lag_s = loads[member].activity.lag_ms / 1000
            totals_s[member] += max(lag_s, TURN_S * score.sessions)
    best_s = min(totals_s[member] for member in nearest)
    return {member: weight for member, weight in weights.items() if member in nearest or totals_s[member] < best_s}


def _evenness(here: LoadReport | None, there: LoadReport) -> float:
    """Returns 1 if clients arrive at another member about as often as here, falling to 0 if none are known to."""
    if here is None:
        return 0.0
    return min(
        1.0,
        ARRIVALS_FACTOR * there.activity.arrivals / max(1, here.activity.arrivals),
        ARRIVALS_FACTOR * (there.activity.burst + 1) / max(1, here.activity.burst),
    )


def hindrance(member: RoutingCandidate, load: LoadReport) -> str:
    """Returns why a live member cannot accept any session, or "" if it can."""
    if member.mode == "draining":
        return "drained"
    if member.mode not in SERVING:
        return member.mode or "unknown mode"
    if load.mode not in SERVING:
        return STOPPING
    return "" if load.has_quorum else f"{STARTING}, or without a quorum"


def rank(member: RoutingCandidate, load: LoadReport) -> tuple[bool, bool, DiskStatus]:
    """Returns a member's rank. All new sessions go to the available members with the lowest rank."""
    is_stalled = load.disk >= DiskStatus.STALLED
    is_standby = "standby" in (member.mode, load.mode)
    return is_stalled, is_standby, _disk_state(load)


def _disk_state(load: LoadReport) -> DiskStatus:
    """Returns the disk state that counts for routing. Greater is worse, and a disk that is only filling up is fine."""
    if load.disk < DiskStatus.FULL:
        return DiskStatus.FULL if load.disk_free < LOW_DISK_BYTES else DiskStatus.FINE
    return load.disk


class Router:
    """Makes the choices of the member `me`, and remembers the recent ones. Times are from any monotonic clock.

    `announce` sends this member's load to all others immediately. Without it, each member would mistake a burst that
    arrives at all of them for one that arrives only at itself.
    """

    def __init__(self, me: str, announce: Callable[[], None]) -> None:
        self._me = me
        self._announce = announce
        self._routed = Routed()
        self._arrivals = RecentCount(ARRIVALS_OVER_S)
        self._burst = RecentCount(SETTLE_S)
        self._kept = RecentCount(SETTLE_S)
        self._announced_burst = 0.0

    def arrivals(self, now: float) -> tuple[int, int]:
        """Returns `ActivityReport.arrivals` and `ActivityReport.burst` for this member."""
        return round(self._arrivals.at(now)), round(self._burst.at(now))

    def route(
        self,
        members: Sequence[RoutingCandidate],
        loads: Mapping[str, LoadReport],
        leader: str | None,
        now: float,
        delays_s: Mapping[str, float] | None = None,
    ) -> str | None:
        """Like `choose`, and counts the session as routed. `loads` has this member's current load."""
        routed = self._routed.counts(loads, now)
        mine = loads[self._me]
        if mine.sessions <= mine.activity.idle_sessions:
            routed.pop(self._me, None)  # They have ended, and relaying one session after the other would gain nothing.
        chosen = choose(members, loads, routed, self._me, leader, self._kept.at(now), delays_s)
        if chosen is None:
            return None
        self._routed.note(chosen, loads[chosen].sessions, now)
        if chosen == self._me:
            self._kept.add(now)
        before = self._burst.at(now)
        self._arrivals.add(now)
        self._burst.add(now)
        self._announced_burst = min(self._announced_burst, before)
        if before + 1 >= ARRIVALS_FACTOR * self._announced_burst:
            self._announced_burst = before + 1
            self._announce()
        return chosen


class _SessionFloor(NamedTuple):
    """A lower bound on a member's sessions, relative to the number routed to it, so that later sessions raise it."""

    at: float
    offset: int


class Routed:
    """Tracks the sessions that this listener routed recently and that the load reports may not include yet.

    A report may or may not count a session that is still being set up. Adding all recent sessions to it would count
    some twice, and forgetting them at each new report would miss some. Instead, each routed session sets a lower bound:
    the count reported at that time, plus one for this session and one for each later session. The highest bound of the
    last SETTLE_S applies until the reports catch up. Times are in seconds of any monotonic clock.
    """

    def __init__(self) -> None:
        self._floors: dict[str, deque[_SessionFloor]] = {}
        self._count: dict[str, int] = {}

    def note(self, member: str, reported_sessions: int, now: float) -> None:
        """Records that a session was routed to `member`, whose last report counted `reported_sessions`."""
        floors = self._floors.setdefault(member, deque())
        count = self._count.get(member, 0)
        offset = reported_sessions - count
        while floors and floors[-1].offset <= offset:
            floors.pop()
        floors.append(_SessionFloor(now, offset))
        self._count[member] = count + 1

    def counts(self, loads: Mapping[str, LoadReport], now: float) -> dict[str, int]:
        """Returns the `routed_since_report` argument of `choose` for these `loads`."""
        missing = {}
        for member, floors in list(self._floors.items()):
            while floors and floors[0].at < now - SETTLE_S:
                floors.popleft()
            if not floors:
                del self._floors[member], self._count[member]
            elif member in loads:
                missing[member] = max(0, floors[0].offset + self._count[member] - loads[member].sessions)
        return missing
