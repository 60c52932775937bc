"""Lets an action that has sent its file wait for a confirmation that arrives later. Requires feature level 14.

Such an event is AWAITING. It is in no destination's queue and no member runs it, so neither an outage nor the death of
its owner affects it. The entry that records the confirmation completes the step, and the leader fails the event at its
`due_ms`. A failed event keeps its Wait until it is retried, so that a late confirmation still counts.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

from raftmft.core.audit.kinds import SENT, ActionResult
from raftmft.core.command import Handlers
from raftmft.core.rules.attempts import EventAttempts
from raftmft.core.rules.commands import EventAttempt, EventRetry, EventsTimeOut
from raftmft.core.rules.event import HELD, Event, Wait
from raftmft.core.rules.events import FAILED, MAX_DELAY_MS, WAITING, Events
from raftmft.core.rules.holds import DECIDE, EventHolds
from raftmft.core.rules.registry import RuleRegistry
from raftmft.core.rules.tables import AWAITING
from raftmft.core.state import State
from raftmft.text.ages import age_text

MAX_TIMED_OUT = 50
_AWAITING = f"events INDEXED BY events_awaiting WHERE blocked = {AWAITING}"


class Waits:
    """Begins and ends the waits. `on_timeout` gets the token and may extend the error; `report` ends the step."""

    def __init__(
        self, state: State, registry: RuleRegistry, events: Events, attempts: EventAttempts, holds: EventHolds
    ) -> None:
        self._state = state
        self._registry = registry
        self._events = events
        self._attempts = attempts
        self._holds = holds
        self.on_timeout: Callable[[int, str], str] = lambda token, error: error
        self.report: Callable[[EventAttempt], object] = attempts.apply
        self.handlers: Handlers = {EventsTimeOut: self._time_out}

    def find(self, number: int, token: int) -> Event | None:
        """Returns an event if it waits for this confirmation, or has failed without it."""
        event = self._events.get(number)
        return event if event is not None and event.awaits and event.wait.token == token else None

    def overdue(self, now_ms: int) -> Event | None:
        """Returns an event whose time is up, or whose wait began in the future of a clock that was set back."""
        row = (
            self._registry.has_waits
            and self._state.db.execute(
                f"SELECT id FROM {_AWAITING} AND due_ms <= ?1 "
                f"UNION ALL SELECT id FROM (SELECT id, due_ms, delay_ms FROM {_AWAITING} ORDER BY due_ms DESC LIMIT 1) "
                "WHERE due_ms - delay_ms > ?1 + ?2 LIMIT 1",
                (now_ms, 2 * MAX_DELAY_MS),
            ).fetchone()
        )
        return self._events.get(row[0]) if row else None

    # --- apply ---------------------------------------------------------------------------------------------------
    def begin(self, event: Event, wait: Wait, timeout_ms: int) -> None:
        """Ends the turn of an attempt that has sent its file."""
        events = self._events
        self._registry.note_wait()
        wait = wait._replace(has_more_files=bool(events.files.next_item(event, wait.result)))
        self._attempts.record(
            events.with_result(event, wait.result) or event, wait.action, ActionResult(SENT, f"waiting for {wait.text}")
        )
        events.end_turn(
            event,
            WAITING,
            blocked=AWAITING,
            awaits=json.dumps(wait),
            destination="",
            attempts=0,
            error="",
            due_ms=self._state.stamp_ms + timeout_ms,
            delay_ms=timeout_ms,
        )

    def complete(self, event: Event, answer: str) -> None:
        """Lets the event go on. If it had failed, its unfinished failure actions are cancelled as by a retry."""
        wait = event.wait
        turn = event.turn
        if event.state == FAILED:
            self._events.before_retry(event, EventRetry((event.id,)))
            self._events.end_turn(event, WAITING, step=event.step, attempts=0)
            turn += 1
        self.report(EventAttempt(event.id, turn, action=wait.action, answer=answer, result=wait.result))
        if event.hold == HELD and (after := self._events.get(event.id)) and after.state == WAITING:
            self._holds.hold(after, HELD, f"it was held while it waited for {wait.text}, which has arrived; {DECIDE}")

    def fail(self, event: Event, error: str) -> None:
        """Fails the event, or replaces the error of one that has already failed."""
        if event.state == FAILED:
            self.remark(event, error)
        else:
            self.report(EventAttempt(event.id, event.turn, error, 0, event.wait.action, error, event.wait.result))

    def remark(self, event: Event, error: str) -> None:
        """Shows an error without ending the wait. The reason of a hold stays."""
        if event.hold != HELD:
            self._state.db.execute("UPDATE events SET error = substr(?, 1, 500) WHERE id = ?", (error, event.id))

    def _time_out(self, _command: EventsTimeOut) -> dict[str, Any]:
        for _ in range(MAX_TIMED_OUT):
            if (event := self.overdue(self._state.stamp_ms)) is None:
                break
            hint = event.error or "ask the receiver whether it has the file, and can reach this cluster"
            error = f"{event.wait.text} did not arrive within {age_text(event.delay_ms // 1000)}; {hint}"
            self.fail(event, self.on_timeout(event.wait.token, error))
        return {}
