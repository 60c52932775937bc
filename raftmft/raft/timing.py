"""Raft's tick interval and timeouts. These are a node's defaults. Tests and the simulation use their own values."""

from __future__ import annotations

from raftmft.immutable import immutable


@immutable
class RaftTiming:
    """Intervals in seconds. A leader steps down if no majority has answered it for `step_down_s`. It transfers its
    leadership if its disk has been stalled for `stall_s`. `lease_s` limits a read lease. A new leader waits that long
    for the leases of its predecessor, so it must be the same on all members and in all versions.
    """

    tick_s: float = 0.05
    heartbeat_s: float = 0.1
    election_min_s: float = 0.5
    election_max_s: float = 1.0
    step_down_s: float = 0.9
    stall_s: float = 3.5
    lease_s: float = 0.6
