"""Turns load reports into scores, for the members of a cluster and for the workers of a node. Pure.

A score is in active sessions of a member of standard weight, and lower is better. It has two parts:

- The *sessions*, of which the idle ones count for little. This part reacts immediately, and so it spreads a burst.
- A charge for *pressure*, which is the utilization of the member's scarcest resource. It arrives seconds late, but it
  shows what the sessions really cost, and what other programs use. Full pressure is charged as much as the average
  member has sessions, so it has the same effect with ten sessions as with ten thousand. The charge is finite, so the
  only member with spare CPU does not attract the whole of a large burst.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping
from typing import NamedTuple

from raftmft.coordination.swim import LoadReport

STANDARD_WEIGHT = 100
IDLE_SHARE = 0.1
"""What an idle session counts for. It uses memory, and may become active."""
RELAXED = 0.5
"""Pressure up to this does not delay a session, and does not affect the score."""
BUSY_SESSIONS = 4.0
"""The charge for full pressure in a cluster without sessions."""
SATURATED = 0.8
"""A member is saturated from this busyness on."""
TYPICAL_AT_MOST = 0.5
"""Half of the members have CPU to spare if the typical busyness is at most this."""
SATURATED_FACTOR = 3.0
"""Multiplies the charge of a saturated member while half of the members have CPU to spare."""
FULL_LAG_MS = 200
"""The average lag of an event loop that counts as full pressure."""
LEADER_SHARE_PER_MEMBER = 0.25
"""The leader's additional charge grows by this much with each member beyond two.

More clients then wait for the leader, and more members can take its sessions.
"""
MAX_LEADER_SHARE = 2.0
"""The limit of the leader's additional charge."""


class Score(NamedTuple):
    """A member's score.

    `cause` names the largest part of `value`: idle, sessions, transfers, workers, node, host, quota, lag or leader.
    `sessions` is the part for its sessions. `charge` is the rest, as a multiple of the charge for full pressure.
    """

    value: float
    cause: str
    sessions: float
    charge: float


def busyness(pressure: float) -> float:
    """Returns 0 for a relaxed resource, rising to 1 for one that is fully used."""
    return 0.0 if pressure <= RELAXED else (min(1.0, pressure) - RELAXED) / (1 - RELAXED)


def counted_sessions(sessions: float, idle: float) -> float:
    """Returns what `sessions` count for if `idle` of them are idle."""
    return sessions - (1 - IDLE_SHARE) * min(idle, sessions)


def charge_for_full_pressure(sessions: Collection[float]) -> float:
    """Returns that charge, given the counted sessions of each candidate."""
    return BUSY_SESSIONS + sum(sessions) / max(1, len(sessions))


def scores(
    weights: Mapping[str, int],
    loads: Mapping[str, LoadReport],
    unreported: Mapping[str, float],
    leader: str | None = None,
) -> dict[str, Score]:
    """Returns the scores of the members in `weights`. `unreported` has the new sessions that their loads lack."""
    activities = {member: loads[member].activity for member in weights}
    shared_host = _shared_percent([(one.host_id, one.host_percent) for one in activities.values()])
    shared_quota = _shared_percent([(one.quota_id, one.quota_percent) for one in activities.values()])
    pressures = {
        member: max(
            (activity.workers_percent / 100, "workers"),
            (activity.node_percent / 100, "node"),
            ((activity.host_percent - shared_host) / 100, "host"),
            ((activity.quota_percent - shared_quota) / 100, "quota"),
            (activity.lag_ms / FULL_LAG_MS, "lag"),
        )
        for member, activity in activities.items()
    }
    typical = 0.0
    if pressures:
        typical, _ = sorted(pressures.values())[(len(pressures) - 1) // 2]  # the lower median
    idle = {member: activity.idle_sessions for member, activity in activities.items()}
    sessions = {
        member: (counted_sessions(loads[member].sessions, idle[member]) + unreported.get(member, 0))
        * STANDARD_WEIGHT
        / max(1, weight)
        for member, weight in weights.items()
    }
    full_charge = charge_for_full_pressure(sessions.values())
    leader_share = min(MAX_LEADER_SHARE, LEADER_SHARE_PER_MEMBER * max(0, len(weights) - 2))

    def score(member: str) -> Score:
        load = loads[member]
        pressure, resource = pressures[member]
        busy = busyness(pressure)
        # The typical pressure counts too, or a leader that was spared would attract sessions until it is busy again.
        leading = leader_share * max(busy, busyness(typical)) if member == leader else 0.0
        if busy >= SATURATED and busyness(typical) <= TYPICAL_AT_MOST:
            busy *= SATURATED_FACTOR
        are_active = load.sessions - idle[member] > IDLE_SHARE * idle[member]
        largest, cause = max(
            (sessions[member], "transfers" if are_active else "sessions"),
            (busy * full_charge, resource),
            (leading * full_charge, "leader"),
        )
        charge = busy + leading
        return Score(sessions[member] + charge * full_charge, cause if largest else "idle", sessions[member], charge)

    return {member: score(member) for member in weights}


def _shared_percent(limits: list[tuple[int, int]]) -> int:
    """Returns the use of a CPU limit if all members share it, given each member's (id, percent). Otherwise returns 0.

    Such a shortage is no reason to prefer any member, and would hide the other reasons.
    """
    is_shared = len(limits) > 1 and len({limit_id for limit_id, _ in limits}) == 1
    return min(percent for _, percent in limits) if is_shared else 0


class RecentCount:
    """Counts events, each of which fades with the time constant `over_s`. Times are from any monotonic clock."""

    def __init__(self, over_s: float) -> None:
        self._over_s = over_s
        self._count = 0.0
        self._at = -math.inf

    def add(self, now: float) -> None:
        """Records an event."""
        self._count = self.at(now) + 1
        self._at = now

    def at(self, now: float) -> float:
        """Returns the count."""
        return self._count * math.exp((self._at - now) / self._over_s)
