"""Holds events for an administrator's decision. Requires feature level 16.

A held event is stored as a failed one with a `hold`. It therefore keeps its content, blocks no queue, stops the markers
that announce its file, and is released by a retry. Nothing has gone wrong with its action, so no failure actions run.
"""

from __future__ import annotations

from raftmft.core.rules.attempts import EventAttempts
from raftmft.core.rules.event import Event
from raftmft.core.rules.events import FAILED, Events
from raftmft.core.state import State
from raftmft.text.display import clipped


class EventHolds:
    """Holds events."""

    def __init__(self, state: State, events: Events, attempts: EventAttempts) -> None:
        self._state = state
        self._events = events
        self._attempts = attempts

    def hold(self, event: Event, kind: str, reason: str) -> None:
        """Holds an unfinished event. `kind` is one of HOLDS, and `reason` names the next step."""
        self._attempts.on_report(event, False)
        self._events.states.changed(event, kind, reason)
        self._events.end_turn(event, FAILED, hold=kind, error=clipped(reason, 500), due_ms=self._state.stamp_ms)
