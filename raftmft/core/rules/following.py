"""Moves waiting events to the current version of their rule. Requires feature level 16.

Only its owner knows whether an event is running, so the owner proposes this, and starts no event that is *outdated*.
The event continues as after a retry (retries.py), except that nobody has seen a preview. An action that replaces a
finished one therefore counts as finished, and the event is held wherever the administrator's will is not clear.
"""

from __future__ import annotations

import json
from typing import Any

from raftmft.core.command import Handlers
from raftmft.core.rules import retries
from raftmft.core.rules.commands import EventsFollow
from raftmft.core.rules.destinations.names import label_of
from raftmft.core.rules.destinations.store import target_of_action
from raftmft.core.rules.event import ALL_FILES, ASK_RECEIVER, HELD, UNKNOWN, Event, StepRecord
from raftmft.core.rules.events import MAX_RETRIED, WAITING, Events
from raftmft.core.rules.file_lists import Spec
from raftmft.core.rules.holds import DECIDE, EventHolds
from raftmft.core.rules.markers import SOURCE
from raftmft.core.rules.registry import SELECTION, SIZES, RuleRegistry, StoredRule, beside
from raftmft.core.rules.store import MAX_PARTS, NOTIFICATIONS, kind_of, part_version
from raftmft.core.rules.tables import AWAITING
from raftmft.core.state import State

MAX_COMPARED = 1000
"""A batch with more files is held after any change of its rule's conditions."""
_CONDITIONS = ("on", "users", "groups", "folders", "networks", "protocols", *SELECTION, *SIZES)
_CHANGED = "its rule was changed"


class Following:
    """Finds the outdated events, and applies EventsFollow."""

    def __init__(self, state: State, registry: RuleRegistry, events: Events, holds: EventHolds) -> None:
        self._state = state
        self._registry = registry
        self._events = events
        self._holds = holds
        self.handlers: Handlers = {EventsFollow: self._follow_all}

    def is_outdated(self, event: Event) -> bool:
        """Returns whether an event, or its failure action, is under a former version of its rule."""
        rule = self._current(event.rule)
        return rule is not None and rule.version not in (event.version, -event.version // MAX_PARTS)

    def may_start(self, event: Event) -> bool:
        """Returns whether an event's next action is what its rule now asks for."""
        return not self._registry.is_disabled(event.rule) and not self.is_outdated(event)

    def is_wanted(self, event: Event) -> bool:
        """Returns whether the action that an event is running should go on: it is not held, and its rule has it."""
        stored = self._events.get(event.id)
        if stored is None or stored.hold or self._registry.is_disabled(event.rule):
            return False
        if not self.is_outdated(event):
            return True
        rule = self._current_for(event)
        own = retries.records_now(event, self._registry.spec_of(event.version))[event.step]
        is_kept = any(record[:3] == own[:3] for record in retries.blank_records(rule.spec))
        return is_kept and not self._unmet(event, rule)

    def outdated(self, member: str, name: str, now_ms: int, limit: int) -> list[int]:
        """Returns outdated events of a member. Omits those that wait for their upload, a confirmation or the files of
        their batch, and those of a disabled rule, which may be in the middle of several changes.
        """
        if (rule := self._current(name)) is None or not rule.spec["enabled"]:
            return []
        rows = self._state.db.execute(
            "SELECT id FROM events INDEXED BY events_by_rule_version WHERE state = 'waiting' AND member = ? AND "
            f"rule = ? AND version > ? AND version < ? AND blocked != {AWAITING} AND (turn > 0 OR due_ms <= ?) AND "
            "NOT EXISTS (SELECT 1 FROM batches WHERE event = id AND batches.state != 'started') LIMIT ?",
            (member, name, part_version(rule.version, 0), rule.version, now_ms, limit),
        )
        return [number for (number,) in rows]

    def _current(self, name: str) -> StoredRule | None:
        return self._registry.all.get(name) if self._events.follow_rules else None

    def _current_for(self, event: Event) -> StoredRule:
        rule = self._registry.for_retry(event.rule, event.version)
        assert rule is not None, "a rule with unfinished events cannot be removed"
        return rule

    def _unmet(self, event: Event, rule: StoredRule) -> str:
        """Returns a condition that the event's operation, or a file of its batch, has met and no longer does."""
        former = rule._replace(spec=self._registry.spec_of(event.version))
        changed = [name for name in _CONDITIONS if former.spec.get(name) != rule.spec.get(name)]
        if event.version < 0 or not changed:
            return ""
        if event.facts["event"] in former.spec["on"] and event.facts["event"] not in rule.spec["on"]:
            return "on"
        files = self._events.files.page(event, 0, 0, MAX_COMPARED + 1)
        for file in files or [event]:
            facts = file.facts
            if (source := str(facts.get(SOURCE, facts["file"]))) != facts["file"]:  # an earlier step has moved it
                located = self._registry.facts(file=source)
                facts = facts | beside(located, source.rpartition("/")[2]) | {"folder": located["folder"]}
            if (unmet := self._registry.unmet(rule, facts)) and not self._registry.unmet(former, facts):
                return unmet
        return changed[0] if len(files) > MAX_COMPARED else ""

    # --- apply ---------------------------------------------------------------------------------------------------
    def _follow_all(self, command: EventsFollow) -> dict[str, Any]:
        count = 0
        for event in map(self._events.get, command.events[:MAX_RETRIED]):
            if event and (event.member, event.state) == (command.member, WAITING) and self.is_outdated(event):
                if event.blocked != AWAITING:
                    self._follow(event, self._current_for(event))
                    count += 1
        return {"events": count}

    def _follow(self, event: Event, rule: StoredRule) -> None:
        old = self._registry.spec_of(event.version)
        before = retries.records_now(event, old)
        is_step_kept = before[event.step].work in {record.work for record in retries.blank_records(rule.spec)}
        if not is_step_kept and self._holds.may_have_arrived(event):
            advice = "ask the partner, and retry the event, with --delivered if it has the file"
            self._holds.hold(event, UNKNOWN, f"{_CHANGED} while the outcome of a push was unknown; {advice}")
        elif unmet := self._unmet(event, rule):
            self._holds.hold(event, HELD, f"a change of its rule's condition '{unmet}' has excluded it; {DECIDE}")
        elif _only_deletes(rule.spec) and not _only_deletes(old):
            self._holds.hold(event, HELD, f"{_CHANGED}, and would now only delete the file; retry or drop the event")
        else:
            self._restart(event, rule, before)

    def _restart(self, event: Event, rule: StoredRule, before: list[StepRecord]) -> None:
        old = self._registry.spec_of(event.version)
        after = self._events.after_retry(event, rule)
        records = after.step_records
        finished, is_clear = _replacements(before, old, records, rule.spec)
        for step in finished:
            records[step] = records[step]._replace(files=ALL_FILES)
        is_same_action = rule.spec["actions"][after.step :][:1] == [old["actions"][event.step]]
        fresh_start = {} if is_same_action else {"attempts": 0, "due_ms": 0, "error": ""}
        self._events.restart(event, rule, after._replace(records=json.dumps(records)), **fresh_start)
        if not is_clear and (moved := self._events.get(event.id)) and moved.state == WAITING:
            self._holds.hold(moved, HELD, f"{_CHANGED}, and a new action may repeat a finished one; {ASK_RECEIVER}")


def _replacements(before: list[StepRecord], old: Spec, records: list[StepRecord], new: Spec) -> tuple[list[int], bool]:
    """Pairs the actions that a change has added with those of their kind that it has removed, in their order.

    Returns the new steps that count as finished, and whether that is clear for all. It is not if the pairs are
    ambiguous, or if a finished push has got another server, which may be the right partner or the same one.
    """
    finished = []
    is_clear = True
    known = {record.work for record in before}
    kept = {record.work for record in records[: len(new["actions"])]}
    for kind in sorted(set(map(kind_of, new["actions"]))):
        removed = [step for step in _steps_of(kind, old) if before[step].work not in kept]
        added = [step for step in _steps_of(kind, new) if records[step].work not in known]
        if not added or all(before[step].files != ALL_FILES for step in removed):
            continue
        if len(added) != len(removed):
            is_clear = False
            continue
        for former, step in zip(removed, added, strict=True):
            if before[former].files != ALL_FILES:
                continue
            if kind == "push" and _server(old["actions"][former]) != _server(new["actions"][step]):
                is_clear = False
            else:
                finished.append(step)
    return finished, is_clear


def _server(action: Spec) -> str:
    return label_of(target_of_action(action).name)


def _steps_of(kind: str, spec: Spec) -> list[int]:
    return [step for step, action in enumerate(spec["actions"]) if kind_of(action) == kind]


def _only_deletes(spec: Spec) -> bool:
    return set(map(kind_of, spec["actions"])).difference(NOTIFICATIONS) == {"delete"}
