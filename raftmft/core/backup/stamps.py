"""Tells a backup at which positions (fs/content_registry.py) references to content have changed.

Positions are divided into *spans*. From feature level 13, triggers add to a span's *stamp* whenever a reference
in it appears, changes or disappears (tables.py). A span without a row has the stamp 0, so existing states need no
conversion. If two states of a cluster have the same stamps in a range, they have the same references there.
"""

from __future__ import annotations

import sqlite3
from bisect import bisect_left, bisect_right
from itertools import accumulate

from raftmft.core.layout import SPAN_BITS, STAMP_LIMIT


class Stamps:
    """The stamps of one state, which must be at feature level 13 or above."""

    def __init__(self, reader: sqlite3.Connection) -> None:
        rows = reader.execute("SELECT span, stamp FROM content_stamps ORDER BY span").fetchall()
        self._spans: list[int] = [span for span, _ in rows]
        self._sums: list[int] = list(accumulate((stamp for _, stamp in rows), initial=0))

    def between(self, after: int, last: int) -> int:
        """Returns one stamp for all positions above `after`, up to and including `last`."""
        start = bisect_left(self._spans, (after + 1) >> SPAN_BITS)
        end = bisect_right(self._spans, last >> SPAN_BITS)
        return (self._sums[end] - self._sums[start]) % STAMP_LIMIT
