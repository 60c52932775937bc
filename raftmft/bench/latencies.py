"""How long operations took, in as little memory however many there are: each falls into one of some hundred classes,
which differ by 5 %.
"""

from __future__ import annotations

import math
from collections import Counter

STEP = math.log(1.05)
SHOWN = {"p50": 0.5, "p95": 0.95, "p99": 0.99, "max": 1.0}
"""Names of what is told of an operation -> which part of them took no longer."""


class Latencies:
    """Of one kind of operation."""

    def __init__(self) -> None:
        self._classes: Counter[int] = Counter()

    def add(self, seconds: float) -> None:
        """One operation took so long."""
        self._classes[math.ceil(math.log(max(seconds, 1e-6)) / STEP)] += 1

    @property
    def count(self) -> int:
        """How many there were."""
        return self._classes.total()

    def within(self, part: float) -> float:
        """Seconds within which this part of them was done; 0.0 if there were none."""
        left = math.ceil(part * self.count)
        for number in sorted(self._classes):
            left -= self._classes[number]
            if left <= 0:
                return math.exp(number * STEP)
        return 0.0

    def told(self) -> dict[str, float]:
        """In milliseconds."""
        return {"count": self.count, **{name: round(1e3 * self.within(part), 2) for name, part in SHOWN.items()}}
