"""Limits the content that this member has put into the Raft log, and that a remote voter has not applied yet. Pure.

cluster/DESIGN.md, "Thin lines to voters", has the reasons.
"""

from __future__ import annotations

import math
from collections import deque

INITIAL_BYTES = 128 << 10
"""The window before anything is confirmed. A line of 2 Mbit/s carries it in half a second."""
CONFIRMED_OVER_S = 1.5
"""The window grows by what the voters have confirmed within this time, which exceeds the delay of their reports."""
HALF_LIFE_S = 20.0
"""How quickly a window that is not used shrinks again."""
SLOW_LINE_S = 0.1
"""On a line known to be slow, the window is the traffic of this time. That leaves most of it to other entries."""


class LogWindow:
    """Call `update` several times per second. Until then, nothing is limited."""

    def __init__(self) -> None:
        self.unconfirmed_bytes = 0
        self._limit_bytes = math.inf
        self._new_bytes = 0
        self._sent: deque[tuple[int, int]] = deque()
        """For each update with new content: the end of the log at that time, and the size of the content."""
        self._confirmed: deque[tuple[float, int]] = deque()
        self._proven_bytes = 0.0
        self._updated_s = -math.inf

    def admit(self, size_bytes: int) -> bool:
        """Returns whether this much content may go into the log now, and counts it if so."""
        if self.unconfirmed_bytes + size_bytes > self._limit_bytes:
            return False
        self.unconfirmed_bytes += size_bytes
        self._new_bytes += size_bytes
        return True

    def update(self, last_index: int, applied_index: int | None, bytes_per_s: float, now_s: float) -> None:
        """Takes the progress and the rate of the slowest remote voter. `applied_index` is None if there is none."""
        if self._new_bytes:
            self._sent.append((last_index, self._new_bytes))
            self._new_bytes = 0
        if applied_index is None:
            self._sent.clear()
            self.unconfirmed_bytes = 0
            self._limit_bytes = math.inf
            return
        while self._sent and self._sent[0][0] <= applied_index:
            _, size_bytes = self._sent.popleft()
            self.unconfirmed_bytes -= size_bytes
            self._confirmed.append((now_s, size_bytes))
        while self._confirmed and now_s - self._confirmed[0][0] >= CONFIRMED_OVER_S:
            self._confirmed.popleft()
        remaining_bytes = self._proven_bytes * 0.5 ** ((now_s - self._updated_s) / HALF_LIFE_S)
        self._proven_bytes = max(remaining_bytes, sum(size_bytes for _, size_bytes in self._confirmed))
        self._updated_s = now_s
        self._limit_bytes = min(INITIAL_BYTES + self._proven_bytes, SLOW_LINE_S * bytes_per_s)
