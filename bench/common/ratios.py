"""Compares two subjects that were measured in the same rounds.

The speed of a shared machine drifts by more than the differences of interest. Two adjacent measurements share most of
that drift, so each round gives one ratio, and the result is the geometric mean of those.
"""

from __future__ import annotations

import math
import statistics
from collections.abc import Sequence
from typing import NamedTuple

_STUDENT_T = {1: 12.71, 2: 4.30, 3: 3.18, 4: 2.78, 5: 2.57, 7: 2.36, 9: 2.26, 13: 2.16, 19: 2.09, 29: 2.05, 59: 2.00}
"""Maps degrees of freedom to the two-sided 95% quantile. Those in between use the next lower entry."""


class Ratio(NamedTuple):
    """A ratio and its 95% confidence interval, which is None after a single round."""

    value: float
    low: float | None = None
    high: float | None = None

    def is_within(self, percent: float) -> bool:
        """Returns whether both ends of the interval are at most this far from the value."""
        return self.high is not None and self.high <= self.value * (1 + percent / 100)

    def __str__(self) -> str:
        return f"{self.value:.3f}" + (f" ({self.low:.3f} to {self.high:.3f})" if self.high else "")


def paired_ratio(ours: Sequence[float], theirs: Sequence[float]) -> Ratio | None:
    """Returns the ratio of the figures, without the rounds in which one is zero. Returns None if none remain."""
    logs = [math.log(our / their) for our, their in zip(ours, theirs, strict=True) if our > 0 and their > 0]
    if not logs:
        return None
    mean = statistics.mean(logs)
    if len(logs) == 1:
        return Ratio(math.exp(mean))
    quantile = _STUDENT_T[max(freedom for freedom in _STUDENT_T if freedom < len(logs))]
    margin = quantile * statistics.stdev(logs) / math.sqrt(len(logs))
    return Ratio(math.exp(mean), math.exp(mean - margin), math.exp(mean + margin))


def order_of(sides: Sequence[str], number: int) -> list[str]:
    """Returns the order of the subjects in a round. The first two stay adjacent, and swap places in every round.

    Each of the two thus follows the other, and a third subject, equally often. A rotation would not achieve that.
    """
    return [*reversed(sides[:2]), *sides[2:]] if number % 2 else list(sides)
