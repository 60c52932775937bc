"""A latency histogram in constant memory: a few hundred buckets that are 5% apart."""

from __future__ import annotations

import math
from collections import Counter

STEP = math.log(1.05)
SHOWN = {"p50": 0.5, "p95": 0.95, "p99": 0.99, "max": 1.0}
"""The name of each reported percentile -> its fraction."""


class Latencies:
    """The histogram of one kind of operation."""

    def __init__(self) -> None:
        self._classes: Counter[int] = Counter()

    def add(self, seconds: float) -> None:
        """Records one duration."""
        self._classes[math.ceil(math.log(max(seconds, 1e-6)) / STEP)] += 1

    @property
    def count(self) -> int:
        """The number of recorded durations."""
        return self._classes.total()

    def within(self, part: float) -> float:
        """Returns the duration in seconds within which this fraction of operations finished, or 0.0 if empty."""
        left = math.ceil(part * self.count)
        for number in sorted(self._classes):
            left -= self._classes[number]
            if left <= 0:
                return math.exp(number * STEP)
        return 0.0

    def told(self) -> dict[str, float]:
        """Returns the count, and the percentiles in milliseconds."""
        return {"count": self.count, **{name: round(1e3 * self.within(part), 2) for name, part in SHOWN.items()}}
