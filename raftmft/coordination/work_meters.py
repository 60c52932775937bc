"""Summarizes a member's own syncs, pauses and contact for its load report. Pure: the caller supplies the measurements.

The meters are sampled every SAMPLE_S instead of at each sync. That costs nothing per entry, and it weights a sync by
its duration, so many quick syncs do not hide a disk that spends most of its time in slow ones.
"""

from __future__ import annotations

import math
from collections import deque

from raftmft.coordination.swim import SyncTimes

SAMPLE_S = 0.25
MAX_STEP_S = 2 * SAMPLE_S
"""The most time that counts between two samples, so that a pause of this process is not blamed on a disk or a peer."""
WINDOW_STALLS = 1.5
"""The window as a multiple of `stall_s`. A single delay that is too short for a stall does not reach `usual_ms`."""
PROBE_EVERY_S = 2.0
"""A disk is probed if it has completed no sync for this long."""
PROBE_AGAIN_S = 0.25
"""Applies instead of PROBE_EVERY_S if the disk's last sync was not quick."""
QUICK_S = 0.05
"""A sync is quick if it takes less than this time."""
PAUSE_SAMPLES = 240
"""The samples of one minute."""
GAP_S = 0.35
"""A longer silence of the leader is a gap."""
GAPS_OVER_S = 15.0
"""How long a gap counts."""


class SyncMeter:
    """Measures one disk. `stall_s` is that of Raft's RaftTiming."""

    def __init__(self, stall_s: float) -> None:
        count = math.ceil(WINDOW_STALLS * stall_s / SAMPLE_S)
        self._samples = deque([0.0] * count, maxlen=count)
        self._ended_s = -math.inf
        self._took_s = 0.0
        self._pending_s = 0.0

    def sample(self, last_sync: tuple[float, float], pending_s: float, bulk_s: float = 0.0) -> SyncTimes:
        """Takes the end and the duration of the last completed sync, and the age of the oldest one in progress.

        `bulk_s` is the age of a write whose duration depends on its size. It can show a stall, but not a slow disk.
        """
        self._ended_s, self._took_s = last_sync
        self._pending_s = min(max(pending_s, bulk_s), self._pending_s + MAX_STEP_S)
        self._samples.append(max(self._took_s, min(pending_s, self._pending_s)))
        ordered = sorted(self._samples)
        quarter = len(self._samples) // 4
        high_s = max(ordered[-1 - quarter], self._took_s, self._pending_s)
        return SyncTimes(round(1000 * ordered[quarter]), round(1000 * high_s), round(1000 * self._pending_s))

    def is_probe_due(self, now_s: float) -> bool:
        """Returns whether the last completed sync is too old to describe the disk."""
        return now_s - self._ended_s >= (PROBE_EVERY_S if self._took_s < QUICK_S else PROBE_AGAIN_S)


class GapMeter:
    """Counts the silences of the leader. A lossy link causes many that are each too short to lose the leader."""

    def __init__(self) -> None:
        self._began_s: deque[float] = deque()
        self._term = 0

    def sample(self, term: int, heard_s: float, pause_s: float, now_s: float) -> int:
        """Takes when the leader was last heard, and the pause that overload may cause. Returns `WorkReport.gaps`."""
        if term != self._term:
            self._term = term
            self._began_s.clear()
        is_in_gap = now_s - heard_s > GAP_S + 2 * pause_s
        if is_in_gap and heard_s > max(self._began_s, default=-math.inf):  # each gap counts once
            self._began_s.append(heard_s)
        while self._began_s and now_s - self._began_s[0] > GAPS_OVER_S:
            self._began_s.popleft()
        return len(self._began_s)


class PauseMeter:
    """Measures how long an overloaded event loop keeps its tasks waiting."""

    def __init__(self) -> None:
        self._samples = deque([0.0, 0.0], maxlen=PAUSE_SAMPLES)

    def sample(self, late_s: float) -> int:
        """Takes a timer's delay, and returns `WorkReport.pause_ms`. The longest is omitted: one pause is not
        overload.
        """
        self._samples.append(max(0.0, late_s))
        return round(1000 * sorted(self._samples)[-2])
