"""Commits the next events of a queue together, if their rule only copies, moves or deletes the file.

The first event of such a *series* runs as usual. Its *followers* are then proposed without waiting for each other, and
the state machine rejects one that has not reached the head of the queue. That one runs as usual afterward.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from itertools import takewhile

import trio

from raftmft.core.rules.actions.commands import IF_NEXT, EventAction, EventFileAttempt
from raftmft.core.rules.events import Event
from raftmft.features.rules.attempt import Attempt, Services
from raftmft.node.runtime.epoch import OPERATION_LIMIT_S

MAX_FOLLOWERS = 24
GATHER_S = 0.05
"""An event that begins within this time after a series of its sender waits as long for followers."""


class _Preparation(Attempt):
    """An attempt that keeps its command instead of proposing it."""

    async def _commit(self, action: EventAction) -> None:
        self.command = EventFileAttempt(
            action.event, IF_NEXT, action.verb, action.target, action.exists, action=self.label
        )


class EventSeries:
    """Finds and performs the followers of events. A rejection halves their number, which limits the wasted work."""

    def __init__(self, services: Services) -> None:
        self._services = services
        self._events = services.machine.events
        self._is_plain = services.machine.file_actions.is_plain
        self._limit = MAX_FOLLOWERS
        self._gathers_until: dict[tuple[str, str], float] = {}
        """Has only the rule and lane of the last series."""

    async def followers(self, event: Event) -> list[int]:
        """Returns the IDs of the events that can follow this one in a series."""
        if not self._is_plain(event):
            return []
        queued = self._events.order.followers(event, self._limit)
        is_in_burst = trio.current_time() < self._gathers_until.get((event.rule, event.lane), 0)
        # The last upload is provisional until its sender begins another.
        if is_in_burst and len(queued) < self._limit and len(self._plain(event, queued)) >= len(queued) - 1:
            await trio.sleep(GATHER_S)
            queued = self._events.order.followers(event, self._limit)
        return [follower.id for follower in self._plain(event, queued)]

    async def finish(self, first: Event, followers: Sequence[int]) -> None:
        """Performs the followers, if the attempt at the first event has made way for them."""
        events = self._plain(first, followers)
        commands = []
        with suppress(Exception):  # the event's own attempt will report the error
            for event in events if events and not events[0].blocked else ():
                preparation = _Preparation(self._services, event)
                await preparation.run()
                commands.append(preparation.command)
        if commands:
            await self._services.epoch.execute_all(commands, timeout_s=OPERATION_LIMIT_S)
            is_done = not self._plain(first, [commands[-1].event])
            self._limit = min(2 * self._limit, MAX_FOLLOWERS) if is_done else max(1, self._limit // 2)
        if self._is_plain(first):
            self._gathers_until = {(first.rule, first.lane): trio.current_time() + GATHER_S}

    def _plain(self, first: Event, numbers: Sequence[int]) -> list[Event]:
        events = filter(None, map(self._events.get, numbers))
        return list(takewhile(lambda event: event.member == first.member and self._is_plain(event), events))
