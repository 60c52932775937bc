"""Decides how many rounds of read barriers may be in progress at once (readindex.py).

With one at a time, a read that just misses a round waits for two round trips. Between near members that is short, and
the reads that gather meanwhile share their messages. Between distant members, rounds overlap instead. The distance is
the duration of the quickest recent round. Whatever the average round takes longer is spent in the queues of busy
members, which need the sharing most, so rounds are spaced by that time as well.
"""

from __future__ import annotations

import math

SPACING_S = 0.002
"""One round may be in progress for each such part of the round trip, which bounds the rate of messages."""
MAX_ROUNDS = 32
PERIOD_S = 1.0
"""The quickest round is found again in each such period, so that an old record is forgotten."""
LATE_S = 0.04
"""A round is late after this time plus twice the average duration."""
MAX_LATE_S = 0.5
"""A round is always late after this time."""
SMOOTHING = 0.125
"""The weight of the latest round in the average duration."""


class ReadWindow:
    """The limits that follow from the quickest round of the current period and of the previous one with any rounds."""

    def __init__(self) -> None:
        self.rounds = 1
        self.late_s = LATE_S
        self._best_s = self._previous_s = math.inf
        self._period_ends_at = 0.0
        self._average_s = 0.0

    def record(self, began_at: float, now: float) -> None:
        """Records a round that has just been answered."""
        if now >= self._period_ends_at:
            self._previous_s = self._best_s
            self._best_s = math.inf
            self._period_ends_at = now + PERIOD_S
        took_s = now - began_at
        if took_s < self._best_s:
            self._best_s = took_s
        # This runs for every read, so the common case makes no calls, not even of min() or max().
        round_trip_s = self._best_s if self._best_s < self._previous_s else self._previous_s
        average_s = self._average_s + SMOOTHING * (took_s - self._average_s)
        if average_s < round_trip_s:
            average_s = round_trip_s
        self._average_s = average_s
        rounds = round_trip_s / (SPACING_S + average_s - round_trip_s)
        late_s = LATE_S + 2 * average_s
        self.rounds = min(int(rounds), MAX_ROUNDS) if rounds > 1 else 1
        self.late_s = late_s if late_s < MAX_LATE_S else MAX_LATE_S
