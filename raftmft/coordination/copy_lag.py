"""Estimates how far this member is behind with the copies that others have deferred. Pure.

The repairer knows only what it has walked through, and a pass over a slow line can take hours. The senders therefore
announce what they defer, and fetched chunks are subtracted from the oldest announcements. This is only for reporting.
Repair finds the chunks in the replicated state, so a lost announcement loses nothing.
"""

from __future__ import annotations

import math
from collections import deque
from dataclasses import dataclass
from typing import NamedTuple

from raftmft.coordination.swim import CopyLag

MAX_ANNOUNCEMENTS = 1024
QUIET_S = 5.0
"""Announced chunks that a later pass did not find are forgotten after this time, if no others have followed.

Such chunks were deleted, or their upload is running.
"""
MAX_UNPUBLISHED_S = 600.0
"""If others have followed, those chunks are forgotten after this time."""
TREND_STEP_S = 300.0
"""The length of the periods in which the growth of the lag is observed."""
TREND_STEPS = 3
"""The lag *keeps growing* if it has grown in this many periods in a row."""


class RepairState(NamedTuple):
    """The repairer's figures. It has fetched all available content that was published before `complete_at_s`."""

    fetched_bytes: int = 0
    lacking_bytes: int = 0
    complete_at_s: float = -math.inf


@dataclass(slots=True)
class _Announcement:
    at_s: float
    size: int


class LagMeter:
    """`lag` is the report, or None while this member is not behind. `chunks` is then 0, and otherwise at least 1."""

    def __init__(self) -> None:
        self.lag: CopyLag | None = None
        self.chunks = 0
        self._outstanding: deque[_Announcement] = deque()
        self._since_s: float | None = None
        self._announced_s = -math.inf
        self._fetched_bytes = 0
        self._total_chunks = self._total_bytes = 0
        self._trend_at_s = -math.inf
        self._trend_bytes = self._growths = 0

    def announce(self, chunks: int, size: int, now_s: float) -> None:
        """Adds copies that another member has deferred."""
        if self._since_s is None:
            self._since_s = self._trend_at_s = now_s
            self._total_chunks = self._total_bytes = self._trend_bytes = self._growths = 0
        if len(self._outstanding) >= MAX_ANNOUNCEMENTS:
            self._outstanding[-1].size += size
        else:
            self._outstanding.append(_Announcement(now_s, size))
        self._announced_s = now_s
        self._total_chunks += chunks
        self._total_bytes += size

    def update(self, repair: RepairState, now_s: float) -> None:
        """Updates `lag` and `chunks`."""
        fetched = repair.fetched_bytes - self._fetched_bytes
        self._fetched_bytes = repair.fetched_bytes
        if self._since_s is None:
            return
        while self._outstanding and fetched >= self._outstanding[0].size:
            fetched -= self._outstanding.popleft().size
        if self._outstanding:
            self._outstanding[0].size -= fetched
        while self._outstanding and self._outstanding[0].at_s + MAX_UNPUBLISHED_S < repair.complete_at_s:
            self._outstanding.popleft()
        quiet_s = QUIET_S if self._outstanding else 0.0
        if repair.complete_at_s > self._announced_s + quiet_s:
            self._outstanding.clear()
            self.lag = None
            self.chunks = 0
            self._since_s = None
            return
        size = max(repair.lacking_bytes, sum(one.size for one in self._outstanding))
        if now_s - self._trend_at_s >= TREND_STEP_S:
            self._growths = self._growths + 1 if size > self._trend_bytes else 0
            self._trend_at_s = now_s
            self._trend_bytes = size
        is_growing = self._growths >= TREND_STEPS and now_s - repair.complete_at_s >= TREND_STEP_S
        self.chunks = max(1, size * self._total_chunks // max(1, self._total_bytes))
        self.lag = CopyLag(size, int(now_s - self._since_s), is_growing)
