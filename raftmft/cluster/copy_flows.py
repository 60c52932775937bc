"""Tracks the copies on their way to each member, and decides whether one that may lag is sent or *deferred*."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass

import trio

from raftmft.cluster.line_meter import PROBE_BYTES, LineMeter

LATE_S = 0.25
"""A copy that takes this much longer than a round trip has its line measured."""
TOGETHER_S = 0.005
"""Two large copies that are acknowledged within this time clear their line of suspicion."""
CLEARED_S = 1.0
"""How long a line stays cleared of suspicion."""
STUCK_BYTES = 16 << 20
"""A member that pauses with this much in flight delays uploads, so its line is measured again soon."""
SENT_AHEAD_S = 0.5
"""How much traffic may wait for a slow line. It must arrive before the owner's repairer looks for it."""
OVERFLOW_S = 1.0
"""A slow line is left to repair for this long after it was full."""
MAX_LAG_S = 5.0
"""A slow line is also left to repair while repair needs more than this time to catch up."""


@dataclass(slots=True)
class CopyFlow:
    """The copies for one member. The deferred ones are counted until the member has been informed of them."""

    sending_bytes: int = 0
    acknowledged_at: float = -math.inf
    acknowledged_start_at: float = -math.inf
    """When the copy began that was acknowledged last. Those in progress are normally younger."""
    cleared_at: float = -math.inf
    full_at: float = -math.inf
    deferred_chunks: int = 0
    deferred_bytes: int = 0


class CopyFlows:
    """The replicator's knowledge of the lines. `lag_bytes(member)` returns what that member has yet to fetch."""

    def __init__(self, meter: LineMeter) -> None:
        self.meter = meter
        self.lag_bytes: Callable[[str], int] = lambda member: 0
        self.to: defaultdict[str, CopyFlow] = defaultdict(CopyFlow)
        self.deferred_at = -math.inf
        self.deferred_total = 0

    def acknowledged(self, member: str, size: int, started_at: float, now: float) -> None:
        """Records a completed copy."""
        flow = self.to[member]
        if size >= PROBE_BYTES and now - flow.acknowledged_at < TOGETHER_S:
            flow.cleared_at = now
        flow.acknowledged_at = now
        flow.acknowledged_start_at = started_at
        took_s = now - started_at
        # The first comparison saves two calls for each copy that is on time.
        if took_s >= LATE_S and took_s >= LATE_S + self.meter.map.line(member).round_trip_s:
            self.waits_for(member, now)

    def waits_for(self, member: str, now: float) -> None:
        """Records that the member's copies are late."""
        flow = self.to[member]
        if flow.sending_bytes >= PROBE_BYTES and now - flow.cleared_at >= CLEARED_S:
            is_stuck = flow.sending_bytes >= STUCK_BYTES and now - flow.acknowledged_at >= LATE_S
            self.meter.suspect(member, is_urgent=is_stuck)

    def silent_s(self, member: str, started_at: float, now: float) -> float:
        """Returns the age of a copy, without the time that a slow line explains."""
        allowance_s = self.meter.allowance_s(member)
        if not allowance_s:
            return now - started_at
        return now - max(started_at, self.to[member].acknowledged_at) - allowance_s

    def defers(self, member: str, size: int, limit_bytes: int) -> bool:
        """Returns whether a copy that may lag should be left to the member's repairer."""
        flow = self.to[member]
        now = trio.current_time()
        line = self.meter.map.line(member)
        if not line.chunk_s:  # the line is long but fast
            return flow.sending_bytes + size > limit_bytes
        if flow.sending_bytes > SENT_AHEAD_S * line.bytes_per_s:
            flow.full_at = now
        return now - flow.full_at < OVERFLOW_S or self.lag_bytes(member) > MAX_LAG_S * line.bytes_per_s

    def deferred(self, member: str, size: int) -> None:
        """Records a copy that was left to the member's repairer."""
        flow = self.to[member]
        self.deferred_at = trio.current_time()
        flow.deferred_chunks += 1
        flow.deferred_bytes += size
        self.deferred_total += 1
        self.meter.suspect(member)
