"""Orders scheduled items by their next time, so that a scheduler examines only those that are due or have changed."""

from __future__ import annotations

import heapq
from collections.abc import Awaitable, Callable, Iterable

import trio

from raftmft.cluster.walks import QUERY_COST, Walk

MAX_ROUND_S = 2.0
"""A round ends after this time, so that many due items do not delay the scheduler's other duties."""
Visit = Callable[[str], Awaitable[int]]
"""Starts an item if it exists and is due. Returns when to visit it again, or 0 for only after a change."""


class Timetable:
    """The times are hints in Unix milliseconds; the replicated state decides whether an item is due.

    `changed_since` yields the version and the name of each item that was set after a Raft index, oldest first.
    """

    def __init__(self, changed_since: Callable[[int], Iterable[tuple[int, str]]]) -> None:
        self._changed_since = changed_since
        self.clear()

    def clear(self) -> None:
        """Makes the next round visit all items."""
        self._times: dict[str, int] = {}
        self._heap: list[tuple[int, str]] = []
        """Also contains the outdated times of changed items."""
        self._version = self._latest_ms = 0

    async def visit_due(self, now_ms: int, visit: Visit) -> None:
        """Visits the changed and the due items, earliest first. If `visit` raises, its item stays due.

        All items are visited again after the clock was set back, because they may then have to be rewound
        (schedules.py).
        """
        if now_ms < self._latest_ms or len(self._heap) > 2 * len(self._times):
            self.clear()
        self._latest_ms = now_ms
        walk = Walk()
        async for version, name in walk.over(self._changed_since(self._version), 4):
            self._version = version
            self._set(name, now_ms)
        ends_at = trio.current_time() + MAX_ROUND_S
        while self._heap and self._heap[0][0] <= now_ms and trio.current_time() < ends_at:
            await walk.charge(QUERY_COST)
            due_ms, name = self._heap[0]
            if self._times.get(name) == due_ms:
                if next_ms := await visit(name):
                    self._set(name, max(next_ms, now_ms + 1))
                else:
                    del self._times[name]
            heapq.heappop(self._heap)

    def _set(self, name: str, due_ms: int) -> None:
        self._times[name] = due_ms
        heapq.heappush(self._heap, (due_ms, name))
