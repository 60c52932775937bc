"""A bounded set of byte ranges."""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence

MAX_RANGES = 1024
Range = tuple[int, int]


class Ranges:
    """Disjoint half-open ranges. When it is full it forgets new ones, so it never claims a byte that was not added."""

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
        first, last = bisect_left(bounds, start), bisect_right(bounds, end)
        if first < last or len(bounds) < 2 * MAX_RANGES:
            # An odd position lies inside a range, whose bound is then kept.
            bounds[first:last] = array("q", [start] * (1 - first % 2) + [end] * (1 - last % 2))

    def covers(self, size: int) -> bool:
        """Whether it has every byte of a file of this size."""
        return not size or (bool(self._bounds) and self._bounds[0] == 0 and self._bounds[1] >= size)

    def largest(self, count: int) -> tuple[Range, ...]:
        """The longest `count` ranges, in ascending order."""
        ranges = zip(self._bounds[::2], self._bounds[1::2], strict=True)
        return tuple(sorted(sorted(ranges, key=lambda one: one[0] - one[1])[:count]))
