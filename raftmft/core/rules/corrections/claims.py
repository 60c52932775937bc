"""Decides which push may change a file on another server.

An attempt *claims* the place before the file can appear there, and holds it until its event reports an outcome. Other
pushes to the place wait meanwhile, so the server sees them in the order of the log. A claim survives a takeover, but
only the new owner can renew it.

An attempt that has failed after its claim may have delivered its file, or may still do so:

- An older file neither replaces it nor is skipped. It waits until that event succeeds, and fails if that cannot happen.
- A newer file goes ahead, but first removes the temporary file, so that a late rename finds nothing.
"""

from __future__ import annotations

from typing import Any

from raftmft.core.command import Handlers
from raftmft.core.outcome import Code
from raftmft.core.rules.attempts import EventAttempts
from raftmft.core.rules.commands import EventAttempt, EventProgress, EventRetry
from raftmft.core.rules.corrections.commands import PushClaim, PushConfirm, PushesReserve
from raftmft.core.rules.corrections.deliveries import DELIVERED, SENT, WRITING, DeliveryRecord
from raftmft.core.rules.corrections.skips import FORCE, TOO_OLD, Skips
from raftmft.core.rules.events import DONE, FAILED, WAITING, Event, Events
from raftmft.core.state import Refuse, State


class Claims:
    """Applies PushClaim, PushConfirm and PushesReserve. A `file` is an event with the file that it pushes."""

    def __init__(self, state: State, events: Events, attempts: EventAttempts, skips: Skips) -> None:
        self._state = state
        self._events = events
        self._attempts = attempts
        self._skips = skips
        self._deliveries = skips.deliveries
        self.handlers: Handlers = {PushClaim: self._claim, PushConfirm: self._confirm, PushesReserve: self._reserve}
        attempts.on_report = self._deliveries.end_attempt

    def holder(self, file: Event, place: bytes) -> Event | None:
        """Returns the other event whose attempt has claimed a place, if there is one."""
        others = (
            self._events.get(record.event)
            for record in self._deliveries.at(place)
            if record.turn is not None and record.event != file.id
        )
        return next((other for other in others if other and other.state == WAITING), None)

    def may_be_outdated(self, file: Event, place: bytes) -> bool:
        """Returns whether a claim to replace the file at a place would be refused because of the file's age."""
        records = self._deliveries.at(place)
        return self._is_too_old(file, records) or any(
            self._skips.newer(file, place, records, stage) for stage in (SENT, DELIVERED)
        )

    def rival(self, file: Event, place: bytes) -> tuple[str, bool] | None:
        """Like `Skips.rival`, for whatever may be at a remote place."""
        return self._skips.rival(file, place, self._deliveries.at(place))

    def _is_too_old(self, file: Event, records: list[DeliveryRecord]) -> bool:
        return self._skips.predates_records(file) and all(one.stage != DELIVERED for one in records)

    def _claim(self, command: PushClaim) -> dict[str, Any]:
        event = self._events.in_turn(command.event, command.turn)
        if event.member != command.member:
            raise Refuse(Code.STALE_COMMAND, "another member has taken over the event")
        file = self._events.with_result(event, command.result) or event
        records = self._deliveries.at(command.place)
        if command.replaces and (newer := self._skips.newer(file, command.place, records)):
            if (outcome := self._skips.skip(file, command.result, newer, file.facts["name"])) is None:
                return {"again": True}
            self._attempts.record(file, command.action, outcome)
            return self._events.step(event.id, event.turn, result=command.result) | {"superseded": True}
        if obstacle := self._obstacle(file, command, records):
            error, is_final = obstacle
            if error.endswith(FORCE) and not self._skips.keep(file, command.result):  # a resend needs the content
                return {"again": True}
            return {"error": error, "final": is_final, "is_held": self.holder(file, command.place) is not None}
        own = self._deliveries.record_of(file, command.place)._replace(
            stage=SENT if command.is_sent else WRITING, turn=event.turn, temporary=command.temporary
        )
        for record in records:
            if record.stage == WRITING and record.event != event.id:  # what it has written cannot be resumed now
                self._state.db.execute(
                    "UPDATE events SET progress = '' WHERE id = ? AND step = ?", (record.event, record.step - 1)
                )
                self._deliveries.delete(record)
        self._deliveries.put(own)
        self._skips.note_arrival(file)
        if command.progress:
            self._events.save_progress(EventProgress(event.id, event.turn, command.progress))
        return {"leftovers": [one.temporary for one in records if one.temporary and one.arrival < own.arrival]}

    def _confirm(self, command: PushConfirm) -> dict[str, Any]:
        event = self._events.get(command.event)
        if event is None or (event.state, event.turn) != (FAILED, command.turn):
            raise Refuse(Code.CONFLICT, f"event {command.event} was retried or dropped meanwhile")
        self._events.before_retry(event, EventRetry((event.id,)))
        self._events.end_turn(event, WAITING, step=event.step, attempts=0)
        for record in self._deliveries.unconfirmed(event.id):
            self._deliveries.put(record._replace(stage=DELIVERED, temporary=""))
        answer = f"{command.actor} has confirmed that the file arrived"
        self._attempts.apply(EventAttempt(event.id, event.turn + 1, answer=answer, result=command.result))
        if not self._events.follow_rules:  # otherwise, the rest follows the current rule anyway
            self._events.retry(EventRetry((event.id,), actor=command.actor))
        return {"events": 1}

    def _reserve(self, command: PushesReserve) -> dict[str, Any]:
        reserved = []
        for number, progress in zip(command.events, command.progress, strict=False):
            event = self._events.get(number)
            if event and event.state == WAITING and not (event.turn or event.progress):
                self._events.save_progress(EventProgress(number, event.turn, progress))
                reserved.append(number)
        return {"events": reserved}

    def _obstacle(self, file: Event, command: PushClaim, records: list[DeliveryRecord]) -> tuple[str, bool] | None:
        """Returns why the push cannot go on, and whether waiting is futile."""
        other = self.holder(file, command.place)
        if command.replaces and (newer := self._skips.newer(file, command.place, records, SENT)):
            cause = f"the newer {newer.text} was sent to the same path, but is not confirmed"
            if (other := self._events.get(newer.event)) is None or other.state == DONE:
                return f"{cause}; {FORCE}", True
        elif command.replaces and self._is_too_old(file, records):
            return f"{TOO_OLD}; {FORCE}", True
        elif other is None:
            return self._skips.rival(file, command.place, records) if command.replaces else None
        else:
            cause = f"event {other.id} is pushing to the same path"
        is_behind = (
            other.blocked and other.rule == file.rule and ((other.lane or other.session) == (file.lane or file.session))
        )
        if other.state != WAITING or is_behind:
            return f"{cause}; retry this event when event {other.id} is done", True
        return f"{cause}; this event waits for its outcome", False
