"""Chooses the member that serves a new session. Pure: all inputs are arguments.

A member's score is its load per unit of weight. The load counts its sessions and the sessions routed to it since its
last report, so that a burst of connections does not all go to a member whose report is outdated. Sessions dominate the
score, so an idle cluster of equal members shares them evenly. A member that is short of CPU or transfers a lot of data
is charged up to BUSY_SESSIONS additional sessions, plus BUSY_SHARE of its session count.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping, Sequence
from typing import Protocol

from raftmft.coordination.swim import Disk, Load

SERVING = ("active", "standby")
LOCAL_SLACK_SESSIONS = 0.5
"""The local member is preferred unless another's score is lower by more than this. A relay costs CPU on two hosts."""
LIKE_MINDED_SHARE = 1 / 3
"""The other listeners see the same reports. This fraction of them is assumed to have routed as this one did."""
BUSY_SESSIONS, BUSY_SHARE = 2.0, 0.25
CPU_IDLE = 0.5
"""CPU use up to this fraction does not affect the score."""
FULL_RATE_BYTES_PER_S = 500e6
LOW_DISK_BYTES = 64 << 20
"""A member with less free space, or with a full or stalled disk, is chosen only if there is no better one."""
STANDARD_WEIGHT = 100
SETTLE_S = 1.5
"""How long a routed session may take to appear in the reports: relaying, the report interval and gossip."""


class Candidate(Protocol):
    """A member in the replicated member list (MemberSpec)."""

    @property
    def id(self) -> str: ...
    @property
    def mode(self) -> str: ...
    @property
    def weight(self) -> int: ...


def choose(members: Sequence[Candidate], loads: Mapping[str, Load], routed_since_report: Mapping[str, int],
           self_id: str) -> str | None:
    """Returns the id of the member for a new session, or None if no member can serve one.

    `loads` has the last load of each live member, including this one. Members that are not in it or have no quorum are
    not considered. An active member whose disk responds is preferred to any standby. Witnesses and draining members are
    never chosen.
    """
    order = sorted(member.id for member in members)
    after_self = {member: (at - order.index(self_id)) % len(order) if self_id in order else at
                  for at, member in enumerate(order)}
    listeners = max(1.0, len(members) * LIKE_MINDED_SHARE)
    best: tuple[tuple[bool, bool, Disk], float, int, str] | None = None
    for member in members:
        load = loads.get(member.id)
        if load is None or hindrance(member, load):
            continue
        value = score(load, listeners * routed_since_report.get(member.id, 0), member.weight)
        if member.id == self_id:
            value -= LOCAL_SLACK_SESSIONS * STANDARD_WEIGHT / max(1, member.weight)
        # Each listener breaks ties starting from its own position, so that they do not all pick the same member.
        key = (rank(member, load), value, after_self[member.id], member.id)
        if best is None or key < best:
            best = key
    return best[-1] if best else None


def hindrance(member: Candidate, load: Load) -> str:
    """Returns why a live member cannot accept any session, or "" if it can."""
    if member.mode not in SERVING:
        return "drained" if member.mode == "draining" else member.mode or "unknown mode"
    if load.mode not in SERVING:
        return "stopping"
    return "" if load.has_quorum else "starting, or without a quorum"


def rank(member: Candidate, load: Load) -> tuple[bool, bool, Disk]:
    """Returns a member's rank. All new sessions go to the available members with the lowest rank."""
    return load.disk >= Disk.STALLED, "standby" in (member.mode, load.mode), _disk_state(load)


def _disk_state(load: Load) -> Disk:
    """Returns the disk state that counts for routing. Greater is worse, and a disk that is only filling up is fine."""
    if load.disk < Disk.FULL:
        return Disk.FULL if load.disk_free < LOW_DISK_BYTES else Disk.FINE
    return load.disk


def score(load: Load, routed: float, weight: int) -> float:
    """Returns a member's load, in sessions of a member of standard weight. Lower is better."""
    sessions = load.sessions + routed
    short_of_cpu = max(0.0, min(1.0, load.cpu) - CPU_IDLE) / (1 - CPU_IDLE)
    busy = max(short_of_cpu, min(1.0, load.bytes_per_s / FULL_RATE_BYTES_PER_S))
    return (sessions + busy * (BUSY_SESSIONS + BUSY_SHARE * sessions)) * STANDARD_WEIGHT / max(1, weight)


class Routed:
    """Tracks the sessions that this listener routed recently and that the load reports may not include yet.

    A report may or may not count a session that is still being set up. Adding all recent sessions to it would count
    some twice, and forgetting them at each new report would miss some. Instead, each routed session sets a lower bound:
    the count reported at that time, plus one for this session and one for each later session. The highest bound of the
    last SETTLE_S applies until the reports catch up. Times are in seconds of any monotonic clock.
    """

    def __init__(self) -> None:
        self._floors: dict[str, deque[tuple[float, int]]] = {}
        self._count: dict[str, int] = {}

    def note(self, member: str, reported_sessions: int, now: float) -> None:
        """Records that a session was routed to `member`, whose last report counted `reported_sessions`."""
        floors, count = self._floors.setdefault(member, deque()), self._count.get(member, 0)
        floor = reported_sessions - count  # relative to the count, so that later sessions raise it
        while floors and floors[-1][1] <= floor:
            floors.pop()
        floors.append((now, floor))
        self._count[member] = count + 1

    def counts(self, loads: Mapping[str, Load], now: float) -> dict[str, int]:
        """Returns the `routed_since_report` argument of `choose` for these `loads`."""
        missing = {}
        for member, floors in list(self._floors.items()):
            while floors and floors[0][0] < now - SETTLE_S:
                floors.popleft()
            if not floors:
                del self._floors[member], self._count[member]
            elif member in loads:
                missing[member] = max(0, floors[0][1] + self._count[member] - loads[member].sessions)
        return missing
