"""Iteration over files and chunks on the node's event loop, which yields to other tasks and ends when it is obsolete.

An `await` yields only if something below it waits, and most steps of a walk find nothing to wait for. The iterator
therefore counts the work and yields, whichever path the body of the loop takes. It does not yield for each item,
because that costs as much as checking ten small files.

The unit of work is the lookup of one chunk id.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Iterable

import trio

from raftmft.core.manifest import ID_SIZE, Manifest, distinct_ids

SLICE = 256
"""The most work between two yields, unless a single item costs more."""
QUERY_COST = 16
"""The work that one query of the state counts as."""


class WalkObsolete(Exception):
    """The reason for a walk has gone. The code that started the walk catches this, and must not record it as done."""


class Walk:
    """One task's walk. Its loops share one count of work, so they may be nested or follow each other.

    Each loop raises WalkObsolete, before an item and at its end, if `is_obsolete()` is true. `pause` must yield. Other
    tasks run between items, so iterate over a copy of any collection that they change.
    """

    def __init__(
        self,
        is_obsolete: Callable[[], bool] = lambda: False,
        pause: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint,
    ) -> None:
        self.is_obsolete = is_obsolete
        self._pause = pause
        self._work = 0

    def over[T](self, items: Iterable[T], cost: int = 1) -> AsyncIterator[T]:
        """Iterates over items, each of which causes `cost` units of work."""
        return _Loop(self, items, lambda _: cost)

    def manifests(self, page: Iterable[tuple[int, Manifest]]) -> AsyncIterator[tuple[int, Manifest]]:
        """Iterates over (position, manifest) pairs. The work includes the ids in each manifest itself."""
        return _Loop(self, page, lambda found: 1 + len(found[1].ids) // ID_SIZE)

    def chunk_ids(self, index: bytes) -> AsyncIterator[list[bytes]]:
        """Iterates over the distinct ids in the content of an index chunk, in lists of at most SLICE."""
        return _Loop(self, distinct_ids(index, SLICE), len)

    async def charge(self, cost: int) -> None:
        """Counts work that is about to be done, and yields first if it exceeds the slice. Raises WalkObsolete."""
        self._work += cost
        if self._work > SLICE:
            self._work = cost
            await self._pause()
        self.check()

    def check(self) -> None:
        """Raises WalkObsolete if the walk is obsolete."""
        if self.is_obsolete():
            raise WalkObsolete


class _Loop[T](AsyncIterator[T]):
    """Unlike an asynchronous generator, this need not be closed when a loop ends early."""

    def __init__(self, walk: Walk, items: Iterable[T], cost: Callable[[T], int]) -> None:
        self._walk = walk
        self._items = iter(items)
        self._cost = cost

    async def __anext__(self) -> T:
        for item in self._items:
            await self._walk.charge(self._cost(item))
            return item
        self._walk.check()
        raise StopAsyncIteration
