"""Decides how many rounds of read barriers may be in progress at once (readindex.py).

With one at a time, a read that just misses a round waits for two round trips. Between near members that is short, and
the reads that gather meanwhile share their messages. Between distant members, rounds overlap instead. The distance is
the duration of the quickest recent round, so a busy cluster, which needs the sharing most, does not look distant.
"""

from __future__ import annotations

import math

SPACING_S = 0.002
"""One round may be in progress for each such part of the round trip, which bounds the rate of messages."""
MAX_ROUNDS = 32
PERIOD_S = 1.0
LATE_S, MAX_LATE_S = 0.04, 0.5
"""A round is late after LATE_S plus two round trips."""


class ReadWindow:
    """The limits that follow from the quickest round of the current period and of the previous one with any rounds."""

    def __init__(self) -> None:
        self.rounds = 1
        self.late_s = LATE_S
        self._best_s = self._previous_s = math.inf
        self._period_ends_at = 0.0

    def record(self, began_at: float, now: float) -> None:
        """Records a round that has just been answered."""
        if now >= self._period_ends_at:
            self._previous_s, self._best_s, self._period_ends_at = self._best_s, math.inf, now + PERIOD_S
        if now - began_at < self._best_s:
            self._best_s = now - began_at
            round_trip_s = min(self._best_s, self._previous_s)
            self.rounds = max(1, min(int(round_trip_s / SPACING_S), MAX_ROUNDS))
            self.late_s = min(LATE_S + 2 * round_trip_s, MAX_LATE_S)
