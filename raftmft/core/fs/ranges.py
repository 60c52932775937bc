"""A bounded set of byte ranges."""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence

MAX_RANGES = 1024
Range = tuple[int, int]


class Ranges:
    """A set of disjoint, half-open byte ranges. When it has MAX_RANGES ranges, it ignores additional separate ones, so
    it can omit bytes but never contains a byte that was not added.
    """

    def __init__(self, ranges: Iterable[Sequence[int]] = ()) -> None:
        self._bounds = array("q")  # start, end, start, end, ... in ascending order
        for start, end in ranges:
            self.add(start, end)

    def add(self, start: int, end: int) -> None:
        """Adds the bytes from `start` up to, but not including, `end`."""
        bounds = self._bounds
        if start >= end:
            return
        if bounds and bounds[-1] == start:  # a sequential read
            bounds[-1] = end
            return
        first = bisect_left(bounds, start)
        last = bisect_right(bounds, end)
        if first < last or len(bounds) < 2 * MAX_RANGES:
            # An odd position is inside an existing range, so that range's bound is kept.
            bounds[first:last] = array("q", [start] * (1 - first % 2) + [end] * (1 - last % 2))

    def covers(self, size: int) -> bool:
        """Returns whether the set contains every byte of a file of this size."""
        return not size or (bool(self._bounds) and self._bounds[0] == 0 and self._bounds[1] >= size)

    def largest(self, count: int) -> tuple[Range, ...]:
        """Returns the `count` longest ranges, in ascending order of offset."""
        ranges = zip(self._bounds[::2], self._bounds[1::2], strict=True)
        if len(self._bounds) <= 2 * count:
            return tuple(ranges)
        return tuple(sorted(sorted(ranges, key=lambda one: one[0] - one[1])[:count]))
