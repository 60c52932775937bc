"""Keeps something that is expensive to set up, such as a connection or a process, for the next task that needs it."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Hashable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field

import trio


@dataclass(slots=True, eq=False)
class Entry[T]:
    """Closing `removal` ends the resource. That must work in any task, even a cancelled one, and raise nothing."""

    key: Hashable = field(repr=False)  # It may contain secrets.
    resource: T
    removal: AsyncExitStack
    expires_s: float


class IdlePool[T]:
    """At most `max_idle` unused resources for each event loop. They are removed when they expire or the loop ends."""

    def __init__(self, max_idle: int, is_usable: Callable[[T], bool] = lambda _: True) -> None:
        self._max_idle = max_idle
        self._is_usable = is_usable
        self._idle = trio.lowlevel.RunVar[dict[Entry[T], trio.CancelScope]]("idle resources")

    def take(self, key: Hashable) -> Entry[T] | None:
        """Returns the usable entry that was kept last. The caller must remove the resource, or `keep` it."""
        for entry in reversed(idle := self._idle.get({})):
            if entry.key == key and trio.current_time() < entry.expires_s and self._is_usable(entry.resource):
                idle.pop(entry).cancel()
                return entry
        return None

    def keep(self, entry: Entry[T]) -> None:
        """Removes the resource unless it is taken before it expires. Needs a new Entry each time."""
        self._idle.set(idle := self._idle.get({}))
        idle[entry] = trio.CancelScope(deadline=entry.expires_s)
        if len(idle) > self._max_idle or not self._is_usable(entry.resource):
            idle[entry].cancel()
        trio.lowlevel.spawn_system_task(self._expire, entry, idle[entry])

    @asynccontextmanager
    async def borrowed(
        self, key: Hashable, create: Callable[[], AbstractAsyncContextManager[T]], lifetime_s: float
    ) -> AsyncIterator[T]:
        """Provides a kept or a new resource for exclusive use. An exception, including cancellation, removes it."""
        if (entry := self.take(key)) is None:
            removal = AsyncExitStack()
            entry = Entry(key, await removal.enter_async_context(create()), removal, trio.current_time() + lifetime_s)
        async with entry.removal:
            yield entry.resource
            self.keep(Entry(key, entry.resource, entry.removal.pop_all(), entry.expires_s))

    async def _expire(self, entry: Entry[T], waiting: trio.CancelScope) -> None:
        try:
            with waiting:
                await trio.sleep_forever()
        finally:
            if self._idle.get().pop(entry, None):  # Otherwise it was taken.
                await entry.removal.aclose()
