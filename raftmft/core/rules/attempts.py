"""The `action` records of the audit log: one for each attempt at an action of an event. Requires feature level 10."""

from __future__ import annotations

from collections.abc import Callable

from raftmft.core.audit.kinds import (
    ACTION,
    DROPPED,
    GAVE_UP,
    ON_FAILURE,
    PUSH,
    RETRYING,
    SUCCEEDED,
    ActionResult,
    ActionStep,
)
from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import EXPECTED_FILES, RELEASE_0_7, Handlers
from raftmft.core.rules.commands import EventAttempt, EventRetry
from raftmft.core.rules.destinations.names import CONNECTION
from raftmft.core.rules.events import DONE, Event, Events
from raftmft.core.rules.file_lists import ENTRY, FOR_EACH_FILE
from raftmft.core.rules.registry import RuleRegistry
from raftmft.core.settings import ClusterSettings
from raftmft.text.display import clipped

MAX_ACTION_CHARS = 300
MAX_ANSWER_CHARS = 500


class EventAttempts:
    """Applies EventAttempt, and records the other ways in which an event's step ends."""

    def __init__(self, settings: ClusterSettings, registry: RuleRegistry, events: Events, audit: AuditWriter) -> None:
        self._settings = settings
        self._registry = registry
        self._events = events
        self._audit = audit
        self.handlers: Handlers = {EventAttempt: self.apply}
        self.on_report: Callable[[Event, bool], None] = lambda event, has_succeeded: None
        events.on_retry = self._retried

    def apply(self, command: EventAttempt) -> dict[str, object]:
        """Applies EventAttempt."""
        event = self._events.in_turn(command.event, command.turn)
        self.on_report(event, not command.error)
        state = SUCCEEDED if not command.error else RETRYING if command.delay_ms else GAVE_UP
        file = self._events.with_result(event, command.result)
        self.record(file or event, command.action, ActionResult(state, command.answer))
        return self._events.step(event.id, event.turn, command.error, command.delay_ms, result=command.result)

    def record(self, event: Event, action: str, result: ActionResult) -> None:
        """Records an attempt at the event's current step. The event's file is the one that the step works on."""
        actions = self._registry.spec_of(event.version)["actions"]
        kind = actions[event.step]["line"].partition(" ")[0]
        is_of_entry = ENTRY in event.facts and kind in FOR_EACH_FILE
        if action in ("", kind) and is_of_entry and self._settings.level >= RELEASE_0_7:
            action = kind + ActionStep.entry_text(*event.facts[ENTRY])  # or the step would seem to be finished
        step = ActionStep(
            event.id,
            event.facts["index"],
            event.step + 1,
            len(actions),
            event.attempts + 1,
            clipped(ON_FAILURE * (event.version < 0) + (action or kind), MAX_ACTION_CHARS),
        )
        outcome = ActionResult(result.state, clipped(result.answer, MAX_ANSWER_CHARS)).text
        self._audit.record(
            ACTION,
            user=f"rule:{event.rule}",
            path=event.facts["file"] or None,
            target=step.text,
            member=event.member,
            outcome=outcome,
        )
        has_pushed = kind == PUSH and result.state == SUCCEEDED and f" ({CONNECTION}" in action
        if has_pushed and self._settings.level >= RELEASE_0_7:
            digest = event.facts["digest"] or None
            self._audit.record(PUSH, target=step.action, size=event.size, digest=digest, outcome=outcome)

    def _retried(self, event: Event, command: EventRetry, state: str) -> None:
        if self._settings.level < EXPECTED_FILES:
            return
        if command.drop:
            self.record(event, "", ActionResult(GAVE_UP, f"{DROPPED} by {command.actor or 'the cluster'}"))
        elif state == DONE:
            self.record(event, "", ActionResult(SUCCEEDED, "skipped, because the rule no longer has this action"))
