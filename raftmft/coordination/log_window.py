"""Limits the content that this member has put into the Raft log, and that a remote voter has not applied yet. Pure.

cluster/DESIGN.md, "Thin lines to voters", has the reasons.
"""

from __future__ import annotations

import math
from collections import deque
from typing import NamedTuple

INITIAL_BYTES = 128 << 10
"""The window before anything is confirmed. A line of 2 Mbit/s carries it in half a second."""
TIMELY_S = 1.5
"""A backlog that the voters confirm within this time is *proven*. It includes the delay of their reports."""
GROWTH = 1.5
"""The window exceeds INITIAL_BYTES by this multiple of the proven backlog."""
HALF_LIFE_S = 20.0
"""How quickly a window that is not used shrinks again."""
SLOW_LINE_S = 0.1
"""On a line known to be slow, the window is the traffic of this time. That leaves most of it to other entries."""


class _Batch(NamedTuple):
    """The content that was admitted between two updates, and the situation at the second one."""

    size_bytes: int
    last_index: int
    backlog_bytes: int
    at_s: float


class LogWindow:
    """Call `update` several times per second. Until then, nothing is limited."""

    def __init__(self) -> None:
        self.unconfirmed_bytes = 0
        self._limit_bytes = math.inf
        self._new_bytes = 0
        self._sent: deque[_Batch] = deque()
        self._proven_bytes = 0.0
        self._updated_s = -math.inf

    def admit(self, size_bytes: int) -> bool:
        """Returns whether this much content may go into the log now, and counts it if so."""
        if self.unconfirmed_bytes + size_bytes > self._limit_bytes:
            return False
        self.unconfirmed_bytes += size_bytes
        self._new_bytes += size_bytes
        return True

    def update(
        self, last_index: int, applied_index: int | None, bytes_per_s: float, now_s: float, gossip_s: float = 0.0
    ) -> None:
        """Takes the progress and the rate of the slowest remote voter. `applied_index` is None if there is none.

        `gossip_s` is how much longer reports take than in a small cluster.
        """
        if self._new_bytes:
            self._sent.append(_Batch(self._new_bytes, last_index, self.unconfirmed_bytes, now_s))
            self._new_bytes = 0
        if applied_index is None:
            self._sent.clear()
            self.unconfirmed_bytes = 0
            self._limit_bytes = math.inf
            return
        self._proven_bytes *= 0.5 ** ((now_s - self._updated_s) / HALF_LIFE_S)
        self._updated_s = now_s
        while self._sent and self._sent[0].last_index <= applied_index:
            batch = self._sent.popleft()
            self.unconfirmed_bytes -= batch.size_bytes
            if now_s - batch.at_s < TIMELY_S + gossip_s:
                self._proven_bytes = max(self._proven_bytes, batch.backlog_bytes)
        self._limit_bytes = min(INITIAL_BYTES + GROWTH * self._proven_bytes, SLOW_LINE_S * bytes_per_s)
