"""Holds events for an administrator's decision. Requires feature level 16.

A held event is stored as a failed one with a `hold`. It therefore keeps its content, blocks no queue, stops the markers
that announce its file, and is released by a retry. Nothing has gone wrong with its action, so no failure actions run.

A batch that has not started must go on collecting its files, so it is held when it starts.
"""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Callable, Mapping
from typing import Any

from raftmft.core.command import Handlers
from raftmft.core.rules import retries
from raftmft.core.rules.attempts import EventAttempts
from raftmft.core.rules.commands import EventRetry, EventsConfirm, EventsHold
from raftmft.core.rules.destinations.names import label_of
from raftmft.core.rules.destinations.store import target_of_action
from raftmft.core.rules.event import ALL_FILES, ASK_RECEIVER, HELD, UNKNOWN, Event
from raftmft.core.rules.events import AT_ONCE, DONE, FAILED, HELD_MS, MAX_RETRIED, Events
from raftmft.core.rules.file_lists import DEFERRED_HOLD, MARKER
from raftmft.core.rules.registry import RuleRegistry, arrival_of, origin_of
from raftmft.core.rules.store import kind_of
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import State
from raftmft.text.display import clipped

DECIDE = "retry the event to deliver it anyway, or drop it"
DOUBT = "doubt"
"""The fact of a file that may have been delivered, with the reason."""
RESTORED_MS = "restored_ms"
RESTORED_INDEX = "restored_index"
"""The settings with the time of the last restore of the cluster, and the Raft index of its backup."""
MAX_LABEL_CHARS = 100
_CHANGES = ("upload", "rename", "delete", "mkdir")
"""The triggers whose operations a restore undoes."""


def is_fragment(event: Event) -> bool:
    """Returns whether an event waits for the rest of its upload, or has failed without it."""
    return event.is_provisional and event.delay_ms == HELD_MS


def of_file(
    db: sqlite3.Connection, file: int, version: int, limit: int, *, with_held: bool = False
) -> list[tuple[int, str]]:
    """Returns (event, rule) for the events that could still deliver a version, or any content of an inode. Batches
    that have not started are omitted, because a file can leave them.
    """
    return db.execute(
        "SELECT id, rule FROM events WHERE id IN ("
        "SELECT id FROM events WHERE file = ?1 AND file > 0 AND state != 'done' UNION "
        "SELECT id FROM events WHERE file_version = ?2 AND size > 0 UNION "
        "SELECT id FROM events WHERE file_version = ?2 AND size = 0 AND file != 0 AND state != 'done' UNION "
        "SELECT event FROM event_results WHERE max(file_version, 1) = ?2 UNION "
        "SELECT event FROM event_files f WHERE file_version = ?2 AND NOT EXISTS (SELECT 1 FROM batch_names n "
        "WHERE n.event = f.event AND f.step = 0 AND n.position = f.position)"
        ") AND +state != 'done' AND hold IS NOT ?3 ORDER BY id DESC LIMIT ?4",
        (file, version, None if with_held else HELD, limit),
    ).fetchall()


def changed_since(db: sqlite3.Connection, location: str, since_ms: int) -> list[int]:
    """Returns the unfinished events of the changes at or below a location after a time, newest first. That includes
    files which rules have moved or copied from there. It reads the whole queue, so call it in a thread.
    """
    rows = db.execute(
        "SELECT id, facts FROM events WHERE state IN ('waiting', 'failed') UNION ALL "
        "SELECT event, f.facts FROM event_files f CROSS JOIN events ON id = event WHERE f.step = 0 AND state != 'done'"
    )
    found = set()
    for number, text in rows:
        facts = json.loads(text)
        if facts.get("event", "upload") not in _CHANGES or facts["time"] <= since_ms:
            continue
        if any(f"{path}/".startswith(f"{location}/") for path in (facts["file"], origin_of(facts))):
            found.add(number)
    return sorted(found, reverse=True)


def of_copies(db: sqlite3.Connection, files: Mapping[str, int]) -> list[tuple[int, str]]:
    """Returns (event, rule) for the unfinished events of the copies that rules have made of some files, newest first.

    `files` has each location's inode, whose ID is older than all its uploads. Call this in a thread.
    """
    rows = db.execute(
        "SELECT id, rule, facts FROM events WHERE state IN ('waiting', 'failed') AND "
        "json_type(facts, '$.chain') IS NOT NULL ORDER BY id DESC"
    )
    events = ((number, rule, json.loads(text)) for number, rule, text in rows)
    return [(number, rule) for number, rule, facts in events if 0 < files.get(origin_of(facts), 0) <= arrival_of(facts)]


class EventHolds:
    """Applies EventsHold and EventsConfirm."""

    def __init__(
        self, state: State, settings: ClusterSettings, registry: RuleRegistry, events: Events, attempts: EventAttempts
    ) -> None:
        self._state = state
        self._settings = settings
        self._registry = registry
        self._events = events
        self._attempts = attempts
        self.may_have_arrived: Callable[[Event], bool] = lambda event: False
        """Returns whether an attempt at the current step has sent its file, and got no answer."""
        self.handlers: Handlers = {EventsHold: self._hold_all, EventsConfirm: self._confirm}

    def has_new_files(self, event: Event) -> bool:
        """Returns whether a batch whose outcome is unknown also has files that cannot have been delivered."""
        rows = self._state.db.execute(
            f"SELECT 1 FROM event_files WHERE event = ? AND step = 0 AND json_type(facts, '$.{DOUBT}') IS NULL AND "
            f"json_type(facts, '$.{MARKER}') IS NULL AND json_extract(facts, '$.time') > ? LIMIT 1",
            (event.id, self._settings.get(RESTORED_MS, 0)),
        )
        return event.hold == UNKNOWN and rows.fetchone() is not None

    # --- apply ---------------------------------------------------------------------------------------------------
    def hold(self, event: Event, kind: str, reason: str) -> None:
        """Holds an unfinished event, even if it is running. `kind` is one of HOLDS. `reason` names the next step."""
        if is_fragment(event):  # it does not run, and only a retry by its ID may release it
            return
        unstarted = self._state.db.execute("SELECT 1 FROM batches WHERE event = ? AND state != 'started'", (event.id,))
        if unstarted.fetchone():
            self._events.restate(event, event.facts | {DEFERRED_HOLD: [kind, reason]})
            return
        self._attempts.on_report(event, False)
        spec = self._registry.spec_of(event.version)
        if reason.endswith(ASK_RECEIVER) and (step := retries.next_delivery(event, spec)) is not None:
            action = spec["actions"][step]
            label = clipped(label_of(target_of_action(action).name), MAX_LABEL_CHARS) or kind_of(action)
            reason = f"{reason.removesuffix(ASK_RECEIVER)}for action {step + 1} ({label}), {ASK_RECEIVER}"
        elif kind == HELD and self.may_have_arrived(event):
            reason += "; it may have arrived before, so ask the partner"
        self._events.states.changed(event, kind, reason)
        self._events.end_turn(event, FAILED, hold=kind, error=clipped(reason, 500), due_ms=self._state.stamp_ms)

    def pass_on(self, old: Event, new: Event) -> None:
        """Follows a batch that takes over the files of another one."""
        if DEFERRED_HOLD in old.facts:
            self.hold(new, *old.facts[DEFERRED_HOLD])

    def started(self, batch: Event) -> None:
        """Follows the start of a batch."""
        if DEFERRED_HOLD in batch.facts:
            self._events.restate(batch, {name: fact for name, fact in batch.facts.items() if name != DEFERRED_HOLD})
            if (event := self._events.get(batch.id)) is not None:
                self.hold(event, *batch.facts[DEFERRED_HOLD])

    def undo(self, what: str, file: int, version: int = -1, limit: int = AT_ONCE) -> list[int]:
        """Holds and returns some of the events `of_file`. `what` says what an administrator has done to the file."""
        if not self._events.follow_rules:
            return []
        numbers = [number for number, _ in of_file(self._state.db, file, version, limit)]
        for event in filter(None, map(self._events.get, numbers)):
            if is_fragment(event):
                self._events.retry(EventRetry((event.id,), drop=True))
            else:
                self.hold(event, HELD, f"{what}; {DECIDE}")
        return numbers

    def _hold_all(self, command: EventsHold) -> dict[str, Any]:
        for event in map(self._events.get, command.events[:MAX_RETRIED]):
            if event is not None and event.state != DONE:
                self.hold(event, HELD, f"{command.what}; {DECIDE}")
        return {}

    def _confirm(self, command: EventsConfirm) -> dict[str, Any]:
        """A lost cluster has run the steps in order, so each answer settles one, and the next needs its own."""
        count = 0
        held = 0
        for event in map(self._events.get, command.events[:MAX_RETRIED]):
            if event is None or not event.asks_receiver or self.has_new_files(event):
                continue
            spec = self._registry.spec_of(event.version)
            confirmed = event
            if (step := retries.next_delivery(event, spec)) is not None:
                records = retries.records_now(event, spec)
                records[step] = records[step]._replace(files=ALL_FILES, progress="")
                confirmed = event._replace(records=json.dumps(records))
                self._state.db.execute("UPDATE events SET records = ? WHERE id = ?", (confirmed.records, event.id))
                self._events.states.confirmed(event, spec["actions"][step], command.actor)
            if event.hold == UNKNOWN and retries.next_delivery(confirmed, spec) is not None:
                self.hold(confirmed, UNKNOWN, f"{event.error.partition(';')[0]}; {ASK_RECEIVER}")
                held += 1
            else:
                self._events.retry(EventRetry((event.id,), actor=command.actor))
                count += 1
        return {"events": count, "held": held}
