"""The audit records of an event's changes other than attempts (attempts.py). Requires feature level 16.

With them, the transfer index knows the state of each delivery from the moment of its event. Events without a file, and
those of failure actions, deliver nothing, so they have no such records.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from raftmft.core.audit.kinds import ACTION, HAS_CONFIRMED, SUCCEEDED, ActionResult, EventChange
from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import RELEASE_0_7
from raftmft.core.rules.destinations.names import CONNECTION
from raftmft.core.rules.destinations.store import target_of_action
from raftmft.core.rules.event import ALL_FILES, Event
from raftmft.core.rules.file_lists import BATCH
from raftmft.core.rules.registry import Facts, RuleRegistry, StoredRule
from raftmft.core.settings import ClusterSettings
from raftmft.text.display import clipped

MAX_REASON_CHARS = 500


class StateRecords:
    """Writes the records, whose target is an `EventChange`."""

    def __init__(self, settings: ClusterSettings, registry: RuleRegistry, audit: AuditWriter) -> None:
        self._settings = settings
        self._registry = registry
        self._audit = audit

    def created(self, number: int, rule: StoredRule, facts: Facts) -> None:
        """Records a new event that has a file, or is a batch."""
        if self._settings.level >= RELEASE_0_7 and rule.version > 0:
            change = EventChange(number, facts["index"], "waiting", _connections(rule.spec["actions"]))
            self._write(rule.name, facts, change, "")

    def changed(self, event: Event, state: str, reason: str = "") -> None:
        """Records a new state of an event."""
        if self._settings.level < RELEASE_0_7 or event.version < 0 or not (event.file or BATCH in event.facts):
            return
        finished = {step for step, record in enumerate(event.step_records) if record.files == ALL_FILES}
        actions = self._registry.spec_of(event.version)["actions"]
        remaining = (action for step, action in enumerate(actions) if step >= event.step and step not in finished)
        change = EventChange(event.id, event.facts["index"], state, _connections(remaining))
        self._write(event.rule, event.facts, change, reason)

    def confirmed(self, event: Event, action: Any, actor: str) -> None:
        """Records an administrator's word that an action's receiver has the file."""
        if event.version > 0 and (event.file or BATCH in event.facts):
            change = EventChange(event.id, event.facts["index"], event.hold, _connections([action]))
            self._write(event.rule, event.facts, change, actor + HAS_CONFIRMED)

    def _write(self, rule: str, facts: Facts, change: EventChange, reason: str) -> None:
        outcome = ActionResult(SUCCEEDED, clipped(reason, MAX_REASON_CHARS)).text
        self._audit.record(ACTION, user=f"rule:{rule}", path=facts["file"], target=change.text, outcome=outcome)


def _connections(actions: Iterable[Any]) -> tuple[str, ...]:
    names = (target_of_action(action).name for action in actions)
    return tuple(name.removeprefix(CONNECTION) for name in names if name.startswith(CONNECTION))
