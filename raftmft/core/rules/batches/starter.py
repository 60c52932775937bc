"""Closes batches on schedule or on request, and starts or fails those that have nothing left to wait for."""

from __future__ import annotations

import json
from bisect import bisect
from collections.abc import Callable
from itertools import accumulate
from typing import Any

from raftmft.core.audit.kinds import BATCH_CLOSED, BATCH_DONE, FILE_ADDED, FILE_REMOVED, GAVE_UP, SENT_BY, ActionResult
from raftmft.core.command import RELEASE_0_6, Handlers
from raftmft.core.fs.namespace import Namespace
from raftmft.core.names import bytes_of, text_of
from raftmft.core.outcome import Code
from raftmft.core.rules.attempts import EventAttempts
from raftmft.core.rules.batches.collector import NO_SPACE, Collector
from raftmft.core.rules.batches.repairs import GuessedRepair, Repair
from raftmft.core.rules.batches.store import (
    CLOSED,
    IN_LINE,
    MARKER_POSITION,
    MAX_RECORDED,
    OPEN,
    PART,
    RETRIED,
    SET_ASIDE,
    STARTED,
    Batch,
    BatchStore,
)
from raftmft.core.rules.commands import BatchClose, BatchesDue, BatchesLack, BatchesStart, EventRetry
from raftmft.core.rules.event import HELD
from raftmft.core.rules.events import FAILED, HELD_MS, WAITING, Event, Events
from raftmft.core.rules.file_lists import SENDERS, awaits_marker, has_other_senders, relative_path
from raftmft.core.rules.holds import DECIDE, EventHolds
from raftmft.core.rules.marker_check import MarkerCheck, Readiness, first_lost
from raftmft.core.rules.markers import SOURCE, is_named_after
from raftmft.core.rules.registry import Facts, RuleRegistry, arrival_of
from raftmft.core.rules.store import is_batched
from raftmft.core.rules.tables import NOT_UPLOADED
from raftmft.core.state import Refuse
from raftmft.core.wiring import Context
from raftmft.text.display import clipped, counted

AT_ONCE = 100
"""The most batches that one log entry closes or starts."""

# The limits of the fact `names`.
MAX_NAMES = 100
MAX_NAMES_CHARS = 4000

MAX_FAILED = 4
"""How many of a directory's failed batches a new one is compared with."""

# Facts of a batch's event.
COMPARED = "compared"  # the `_stall` that it has last tried to repair
DOUBTFUL = "doubtful"  # it has failed because it may be a repair
REPLACED = "replaced"  # a later batch has replaced or deleted all its files
UNANNOUNCED = "unannounced"  # until it has finished this many steps, files that it has taken over lack their marker
AHEAD_MS = 600_000
"""A time that is this far in the future was recorded before the clock was set back."""
UNCONFIRMED = "the outcome is unknown for a file of that batch"
"""It is part of the stored format, and cannot be reworded."""
DROP_OR_CLOSE = "if the sender meant that as a correction, drop it; otherwise deliver it too with raftmft event close"
_GAPS = """SELECT name, reason, EXISTS (SELECT 1 FROM uploads WHERE parent = ?2 AND name = g.name AND base >= 0
    UNION ALL SELECT 1 FROM held WHERE parent = ?2 AND name = g.name
    UNION ALL SELECT 1 FROM resumable WHERE parent = ?2 AND name = g.name AND NOT is_complete),
    EXISTS (SELECT 1 FROM dentries JOIN inodes ON id = inode WHERE parent = ?2 AND name = g.name AND version >= since)
    FROM batch_gaps g WHERE event = ?1 ORDER BY name"""


class Starter:
    """Applies the commands for batches. The leader asks `can_advance` about the closed ones."""

    def __init__(
        self,
        context: Context,
        namespace: Namespace,
        registry: RuleRegistry,
        events: Events,
        attempts: EventAttempts,
        store: BatchStore,
        collector: Collector,
        check: MarkerCheck,
        holds: EventHolds,
    ) -> None:
        self._state = context.state
        self._audit = context.audit
        self._namespace = namespace
        self._registry = registry
        self._events = events
        self._attempts = attempts
        self.store = store
        self.collector = collector
        self.check = check
        self._trees = collector.trees
        self.is_unconfirmed: Callable[[Event], bool] = lambda event: False
        self._holds = holds
        self.handlers: Handlers = {
            BatchesDue: self._close_due,
            BatchesStart: self._start_all,
            BatchClose: self._force,
            BatchesLack: self._lack,
            **check.handlers,
            **check.missing.handlers,
        }

    def readiness(self, batch: Batch, now_ms: int) -> Readiness:
        """Examines a batch that has not started."""
        spec = self._registry.all[batch.rule].spec
        if batch.state == OPEN:
            ends = [
                f"{words} {spec[field]}"
                for field, words in (("batch_marker", "the marker"), ("batch_schedule", "the schedule"))
                if spec.get(field)
            ]
            return Readiness(" or ".join(ends) or f"raftmft event close {batch.event}", {})
        if batch.standing == PART:
            return Readiness(f"event {batch.source}, whose marker announces its files", {})
        waits_for = ""
        lost = {}
        for name, reason, is_arriving, has_arrived in self.store.rows(_GAPS, batch.event, batch.parent):
            if not reason and (is_arriving or (has_arrived and self._namespace.fresh.is_temporary(name))):
                waits_for = f"the upload of {text_of(name)}"
            elif (reason or not has_arrived) and (batch.marker or spec.get("batch_marker")):
                lost[name] = reason
        if not all(lost.values()):  # fail now, before a file of the next batch is taken for the lost one
            return Readiness("", lost)
        if marker := self._marker(batch):
            uploads = self.check.readiness(batch.rule, marker, now_ms)
            if lost := lost | uploads.lost:
                return Readiness(self._unfinished(batch, now_ms, is_lost=True), lost)
            waits_for = waits_for or uploads.waits_for or self._trees.unfinished_below(batch)
        return Readiness(waits_for or self._unfinished(batch, now_ms) or ("" if lost else self.earlier(batch)), lost)

    def _marker(self, batch: Batch) -> Facts | None:
        """Returns the facts of a batch's marker for its check, or None if there is nothing to check."""
        if not self.check.missing.is_on or batch.marker <= 1:
            return None
        event = self.store.event_of(batch)
        file = self._events.files.first(event, 0, MARKER_POSITION)
        source = {SOURCE: file.facts[SOURCE]} if file and SOURCE in file.facts else {}
        return event.facts | source | {"file": f"{batch.directory}/{event.facts['name']}", "sequence": batch.marker}

    def can_advance(self, batch: Batch, now_ms: int) -> bool:
        """Returns whether BatchesStart would change a closed batch."""
        if (event := self.store.event_of(batch)).state != WAITING:
            return False
        waits_for = self.readiness(batch, now_ms).waits_for
        is_unexamined = self._stall(batch) not in ("", event.facts.get(COMPARED))
        return not waits_for or (is_unexamined and waits_for == self.earlier(batch))

    def _stall(self, batch: Batch) -> str:
        """Identifies the failure or the retry at which the running batch of a directory is stuck, or returns "".

        A batch that waits for the end of an outage needs no repair.
        """
        for other in self._neighbor(batch, IN_LINE, "state = 'started' AND ?", self.store.has_repairs):
            event = self.store.event_of(other)
            is_outage = event.state == WAITING and self._events.destinations.get(event.destination).failures
            if event.attempts and not is_outage:
                return f"{event.id} {event.state} {bool(event.progress)}"
        return ""

    def due(self, rule: str, due_ms: int, now_ms: int) -> list[Batch]:
        """Returns some of a rule's open batches that began before a scheduled time, or seemingly in the future."""
        return [
            Batch(*row)
            for comparison, time_ms in (("<", due_ms), (">", now_ms + AHEAD_MS))
            for row in self.store.rows(
                f"SELECT * FROM batches WHERE rule = ? AND state = 'open' AND since_ms "
                f"{comparison} ? ORDER BY since_ms, event LIMIT ?",
                rule,
                time_ms,
                AT_ONCE,
            )
        ]

    def _unfinished(self, batch: Batch, now_ms: int, *, is_lost: bool = False) -> str:
        """Describes a file that may yet join a batch. One that `is_lost` anyway waits for no open upload."""
        store = self.store
        rule = self._registry.all[batch.rule]
        if batch.source:
            return f"event {batch.source}, which unpacks its files"
        pending = store.rows(
            "SELECT name, user FROM held WHERE parent = ? AND +id < ? ORDER BY name", batch.parent, batch.marker
        )
        facts = store.event_of(batch).facts if pending else {}
        for name, user in pending:
            if self.collector.may_select(rule, facts, name, user):
                return f"the inspection of {text_of(name)}"
        # The batch of a shared directory takes everyone's files, but only its own sender's failures count.
        for name, user in store.rows(
            "SELECT p.name, u.name FROM uploads p JOIN users u USING (uid) WHERE parent = ? AND p.id < ? ORDER BY 1, 2",
            batch.parent,
            batch.marker if self.check.missing.is_on and batch.directory.startswith("/:") and not is_lost else 0,
        ):
            facts = store.event_of(batch).facts
            if user != facts["user"] and self.collector.may_select(rule, facts, name, user):
                return f"the upload of {text_of(name)}"
        if names := self.collector.unrenamed(batch, now_ms):
            return f"the rename of {text_of(names[0])}"
        for (name,) in store.rows(
            "SELECT name FROM batch_names INDEXED BY batch_names_due WHERE event IN (SELECT ?1 UNION ALL "
            f"SELECT event FROM batches WHERE source = ?1 AND source > 0 AND standing = {PART}) AND "
            "due_ms > 0 AND due_ms > ?2 AND due_ms - ?2 NOT BETWEEN ?3 AND ?4 LIMIT 1",
            batch.event,
            now_ms,
            6 * AHEAD_MS,
            2 * HELD_MS if is_lost else HELD_MS // 2,
        ):
            return f"the end of the upload of {text_of(name)}"
        return ""

    def _names(self, batch: Batch) -> str:
        names = [
            relative_path(one.facts)
            for one in self._events.files.page(self.store.event_of(batch), 0, 0, min(batch.files, MAX_NAMES))
        ]
        return "\n".join(names[: bisect(list(accumulate(len(name) + 1 for name in names)), MAX_NAMES_CHARS)])

    def earlier(self, batch: Batch) -> str:
        """Describes the batch of the same directory that must end before this one runs, or returns ""."""
        for other in self._neighbor(
            batch,
            IN_LINE,
            "(state = 'started' OR state = 'closed' AND event < ?)",
            0 if batch.state == STARTED else batch.event,
        ):
            if self.store.event_of(other).state == FAILED:
                return f"event {other.event}, a partly delivered batch that has failed"
            return f"event {other.event}, {'an earlier' if other.event < batch.event else 'a running'} batch"
        return ""

    def _left_behind(self, batch: Batch, marker: str) -> dict[bytes, str]:
        """Finds a file of a failed batch that this marker announces, below feature level 15."""
        for (number,) in self.store.rows(
            "SELECT event FROM batches WHERE rule = ? AND directory = ? AND standing = ? AND event < ? ORDER BY "
            "event DESC LIMIT ?",
            batch.rule,
            batch.directory,
            SET_ASIDE,
            batch.event,
            MAX_FAILED if batch.marker > 1 and not self.store.has_repairs else 0,
        ):
            if not batch.files:
                return {b"": f"it has only a marker, and batch {number} before it has failed"}
            for (name,) in self.store.rows(
                "SELECT json_extract(facts, '$.name') FROM event_files WHERE event = ? AND "
                "step = 0 ORDER BY position DESC LIMIT ?",
                number,
                MAX_NAMES,
            ):
                if is_named_after(marker, name) and not self.store.entries(batch, "name = ?", bytes_of(name)):
                    return {bytes_of(name): f"is in batch {number}, which has failed"}
        return {}

    def _neighbor(self, batch: Batch, standing: int, where: str = "1", *values: int) -> list[Batch]:
        return self.store.select(
            f"rule = ? AND directory = ? AND standing = ? AND {where}", batch.rule, batch.directory, standing, *values
        )

    # --- apply ---------------------------------------------------------------------------------------------------
    def changed(self, event: Event, state: str) -> None:
        """Follows any event that gets another state: sets a failed batch aside, and takes a retried one back."""
        store = self.store
        self.check.changed(event, state)
        if event.file or (batch := store.get(event.id)) is None:
            return
        is_partial = batch.marker and state == FAILED and awaits_marker(self._registry.spec_of(event.version), event)
        if REPLACED in event.facts and batch.state != STARTED:
            is_partial = False  # a later batch has already passed it, and no repair could end the wait
        if state == FAILED and not is_partial and event.step >= event.facts.get(UNANNOUNCED, 0):
            store.update(batch, standing=SET_ASIDE)
            store.rows("UPDATE events SET blocked = 1, lane = '' WHERE id = ?", event.id)
        elif state == WAITING and batch.standing == SET_ASIDE:
            store.update(batch, standing=RETRIED if batch.state == STARTED else IN_LINE)
        self._continue_retried(batch)

    def _continue_retried(self, beside: Batch) -> None:
        for batch in self._neighbor(beside, RETRIED):
            if not self.earlier(batch):
                self.store.start(batch, self.store.event_of(batch).version)

    def ended(self, event: Event, is_done: bool) -> None:
        """Follows any event that is done or deleted."""
        store = self.store
        if not event.file and not is_done and (batch := store.get(event.id)):
            self._trees.release(batch)
        if not is_done:
            store.rows(
                "INSERT OR REPLACE INTO batch_gaps SELECT event, x'', 0, ? FROM batches WHERE source = ? AND "
                "source > 0",
                f"event {event.id}, which unpacked its files, was dropped",
                event.id,
            )
        store.rows("UPDATE batches SET source = 0 WHERE source = ? AND source > 0", event.id)
        if not event.file and (batch := store.get(event.id)):
            store.forget_names(batch)
            store.rows("DELETE FROM batches WHERE event = ?", event.id)
            if is_done:
                store.audit(batch, event.facts, BATCH_DONE)
            self._continue_retried(batch)
            if is_done:  # the leader would start only one batch of a directory in each round
                for following in self._neighbor(batch, IN_LINE):
                    self._start_all(BatchesStart((following.event,)))

    def _lack(self, command: BatchesLack) -> dict[str, Any]:
        for user, path, index in command.uploads[:AT_ONCE]:
            self.collector.refused(self._registry.facts(user=user, path=path), index + 1, NO_SPACE)
        return {}

    def _close_due(self, command: BatchesDue) -> dict[str, Any]:
        for batch in self.due(command.rule, command.due_ms, command.now_ms):
            if batch.since_ms < command.due_ms:
                self.store.close(batch)
            else:
                self.store.update(batch, since_ms=command.now_ms)
        return {}

    def _start_all(self, command: BatchesStart) -> dict[str, Any]:
        store = self.store
        budget = MAX_RECORDED
        for batch in map(store.get, command.events[:AT_ONCE]):
            if batch is None or batch.state != CLOSED or (event := store.event_of(batch)).state != WAITING:
                continue
            budget -= (recorded := store.record(batch, budget))
            if batch.recorded + recorded < batch.used:
                return {"more": True}
            if not self.can_advance(batch, self._state.stamp_ms):
                continue
            if self.check.missing.is_on:
                if not (budget := self._trees.merge(batch, max(budget, 1))):
                    return {"more": True}
                (batch,) = store.select("event = ?", batch.event)
            lost = self.readiness(batch, self._state.stamp_ms).lost
            repaired: list[Batch] = []
            # A batch may fill one gap of an earlier one, and inherit the others.
            if (not lost or self.check.missing.is_on) and store.has_repairs and (earlier := self._repairable(batch)):
                inherited = self._repair(batch, earlier, repaired)
                lost = lost if lost and b"" in inherited else inherited | lost
                budget = 0
                batch, event = store.select("event = ?", batch.event)[0], store.event_of(batch)
            if not lost and self._neighbor(batch, IN_LINE, "state = 'started'"):
                self._note(batch, {COMPARED: self._stall(batch)})
            else:
                self._start(batch, store.event_of(batch) if self._events.follow_rules else event, lost)
            for old in map(store.event_of, repaired):  # last, so that no other batch gets between them
                self._events.before_retry(old, EventRetry((old.id,), drop=True))  # cancels its failure actions
                self._events.delete(old)
            if store.has_repairs and not budget:
                return {"more": True}
        return {"more": False}

    def _start(self, batch: Batch, event: Event, lost: dict[bytes, str]) -> None:
        store = self.store
        facts = event.facts | {
            "index": self._state.index,
            "count": batch.files,
            "size": batch.size,
            "names": self._names(batch),
        }
        if self._namespace.profiles.catalog.level >= RELEASE_0_6:
            facts[SENDERS] = self._events.files.senders(event)
        self._events.restate(event, facts)
        # A resend reads the numbers in this record.
        detail = f"{counted(batch.files, 'file')}, as of index {arrival_of(facts)}, time {facts['time']}"
        if has_other_senders(facts):
            detail += f"{SENT_BY}{facts[SENDERS]}"
        store.audit(batch, facts, BATCH_CLOSED, detail)
        if lost := lost or self._left_behind(batch, event.facts["name"]):
            self._fail(batch, lost)
        elif not batch.files and not batch.marker:
            self._events.delete(event)
        else:
            rule = self._registry.all[batch.rule]
            takes_current_rule = is_batched(rule.spec) and not self._events.follow_rules  # see following.py
            if event.records and takes_current_rule:
                records = self._events.after_retry(event, rule).records
                store.rows("UPDATE events SET records = ? WHERE id = ?", records, event.id)
            store.start(batch, rule.version if takes_current_rule else event.version)
            self._events.on_queued(event.id)
            self._holds.started(store.event_of(batch))

    def _repairable(self, batch: Batch) -> list[Batch]:
        """Returns the failed and stuck batches before a new one, newest first."""
        store = self.store
        if DOUBTFUL in (facts := store.event_of(batch).facts) or REPLACED in facts:
            return []
        rows = store.rows(
            "SELECT batches.* FROM batches CROSS JOIN events ON id = event WHERE batches.rule = ? AND directory = ? "
            f"AND event < ? AND (standing = ? OR ?) AND standing != {PART} AND json_type(facts, '$.{REPLACED}') "
            "IS NULL ORDER BY event DESC LIMIT ?",
            batch.rule,
            batch.directory,
            batch.event,
            SET_ASIDE,
            bool(self._stall(batch)),
            MAX_FAILED if self._registry.all[batch.rule].spec.get("batch_marker") else 0,
        )
        found = []
        for old in map(Batch._make, rows):
            if not store.event_of(old).is_set_aside:
                found.append(old)
            elif not batch.files:
                reason = f"its marker may announce the files of the held batch {old.event}; {DECIDE}"
                self._holds.hold(store.event_of(batch), HELD, reason)
        repeated = [old for old in found if not batch.files and store.event_of(old).facts["name"] == facts["name"]]
        return repeated or found

    def _repair(self, batch: Batch, earlier: list[Batch], repaired: list[Batch]) -> dict[bytes, str]:
        """Takes over the earlier batches that this one repairs, and adds them to `repaired`. Returns its lost files."""
        store = self.store
        is_temporary = self._namespace.fresh.is_temporary
        lost: dict[bytes, str] = {}
        for old in earlier:
            (batch,) = store.select("event = ?", batch.event)
            event = store.event_of(old)
            spec = self._registry.spec_of(event.version)
            kind = Repair if self.check.missing.is_on else GuessedRepair
            repair = kind(self._events.files, spec, (old, event), (batch, store.event_of(batch)))
            gaps = {
                name: reason
                for name, reason in store.rows("SELECT name, reason FROM batch_gaps WHERE event = ?", old.event)
                if name or (repair.carried and DOUBTFUL not in event.facts)
            }
            added = set(map(bytes_of, repair.added))
            filled = {gap for gap in gaps if gap in added or (is_temporary(gap) and any(one in gap for one in added))}
            if not repair.is_related(len(gaps), len(filled)):
                continue
            doubt = UNCONFIRMED if self.is_unconfirmed(event) else repair.doubt(len(filled)) or self._removed(repair)
            is_partial = old.standing != SET_ASIDE
            if not doubt:
                self._merge(batch, old, repair)
                self._holds.pass_on(event, store.event_of(batch))
                repaired.append(old)
                lost |= {name: gaps[name] for name in sorted(gaps.keys() - filled)}
                if any(record.files for record in store.event_of(batch).step_records):  # they count from its first file
                    break
            elif event.state == FAILED and (not repair.is_whole or (is_partial and repair.has_repeats)):
                self._note(batch, {DOUBTFUL: True})
                return {b"": f"it may be a repair of batch {old.event}, but {doubt}"}
            elif old.standing == SET_ASIDE:
                self._note(old, {REPLACED: True})
                store.update(old, state=CLOSED)
                store.add_gap(old, b"", reason=(reason := f"batch {batch.event} has replaced its files"))
                error = f"{reason}; {DROP_OR_CLOSE} {old.event}"
                if event.hold:  # it is asked again once the batch is closed
                    self._holds.hold(store.event_of(old), event.hold, event.error)
                elif DOUBTFUL not in event.facts:
                    error += f"; {event.error}"
                store.rows("UPDATE events SET error = ? WHERE id = ?", clipped(error, 500), old.event)
            else:
                break
        return lost

    def _removed(self, repair: Repair) -> str:
        """Names an undelivered file that someone other than its sender has removed or changed, or returns ""."""
        event = repair.event
        delivered = event.files_done if awaits_marker(self._registry.spec_of(event.version), event) else 0
        for name in sorted(repair.carried.intersection(list(repair.files)[delivered:])):
            if not self._namespace.is_current(repair.files[name].file, repair.files[name].file_version):
                return f"{clipped(name)} is no longer here"
        return ""

    def _merge(self, batch: Batch, old: Batch, repair: Repair) -> None:
        store = self.store
        lists = self._events.files
        for name, file in repair.files.items():
            kept = self.collector.keep(old, file.item, file.facts) if name in repair.changed else ""
            store.audit(old, file.facts, FILE_REMOVED, f"batch {batch.event} has repaired it{kept}")
        store.rows("DELETE FROM event_files WHERE event = ? AND position < ?", batch.event, MARKER_POSITION)
        for position, file in enumerate(files := repair.merged()):
            lists.put(file._replace(id=batch.event, item=position), 0)
            if relative_path(file.facts) in repair.carried:
                store.audit(batch, file.facts, FILE_ADDED)
        count = len(files)
        store.update(batch, files=count, used=count, recorded=count, size=sum(file.size for file in files))
        if marker := lists.first(repair.event, 0, MARKER_POSITION):
            store.audit(old, marker.facts, FILE_REMOVED, f"batch {batch.event} has repaired it")
            if not batch.marker:  # a client that sends only what has changed does not repeat it
                store.close(batch, marker.facts | {"sequence": self._state.index})
                lists.put(marker._replace(id=batch.event), 0)
                store.audit(batch, marker.facts, FILE_ADDED)
        spec = self._registry.spec_of(repair.event.version)
        steps = repair.event.step + 1 if awaits_marker(spec, repair.event) else 0
        self._note(batch, {UNANNOUNCED: max(steps, repair.event.facts.get(UNANNOUNCED, 0))})
        records = repair.records(self._registry.spec_of(store.event_of(batch).version))
        if steps:  # a date in the target must not split the batch
            self._note(batch, {"time": repair.event.facts["time"]})
        store.rows("UPDATE events SET records = ? WHERE id = ?", json.dumps(records), batch.event)
        store.update(old, standing=SET_ASIDE)

    def _note(self, batch: Batch, facts: dict[str, Any]) -> None:
        event = self.store.event_of(batch)
        self._events.restate(event, event.facts | facts)

    def _fail(self, batch: Batch, lost: dict[bytes, str]) -> None:
        lost = {name: reason or NOT_UPLOADED for name, reason in lost.items()}
        for name, reason in lost.items():
            self.store.add_gap(batch, name, reason=reason)
        if marker := self._marker(batch):
            for path in self.check.withheld(batch.rule, marker):
                self.store.add_gap(batch, path, self._state.index)
        first = min(lost)
        cause = first_lost({first: lost[first]})
        remedy = "have the sender repeat the whole batch" if self.store.has_repairs else "drop it"
        if DOUBTFUL in self.store.event_of(batch).facts:
            remedy = "ask the sender whether it is complete; if not, have the whole batch repeated"
        if cause.endswith(UNCONFIRMED):  # it may also be the next day's batch
            remedy = (
                f"settle and retry that batch first; drop this one if it only repeats that one, and otherwise {remedy}"
            )
        error = (
            f"the batch is incomplete: {first_lost(lost)}; {remedy}, or "
            f"deliver it as it is with raftmft event close {batch.event}"
        )
        event = self.store.event_of(batch)
        if REPLACED in event.facts:  # a repetition would not take it over
            error = f"{cause}; {DROP_OR_CLOSE} {batch.event}"
        self._attempts.record(event, "", ActionResult(GAVE_UP, error))
        self._events.step(event.id, event.turn, error)

    def _force(self, command: BatchClose) -> dict[str, Any]:
        store = self.store
        if (event := self._events.get(command.event)) and self.check.close(event, command.actor):
            self._audit.admin(clipped(f"event close {event.id}: the marker {event.source}"), actor=command.actor)
            return {"events": 1}
        if (batch := store.unstarted(command.event)) is None:
            raise Refuse(
                Code.CONFLICT,
                f"event {command.event} is not a batch or marker that is waiting for files; see raftmft "
                f"event show {command.event}",
            )
        if batch.standing == PART:
            raise Refuse(
                Code.CONFLICT, f"a marker above it has taken this batch; see raftmft event show {batch.source}"
            )
        for other in self._neighbor(
            batch, IN_LINE, "state = 'open' AND event > ? AND ?", batch.event, store.has_repairs
        ):
            if store.entries(other, "name IN (SELECT name FROM batch_gaps WHERE event = ?)", batch.event):
                remedy = f"to deliver the batch with it, run raftmft event close {other.event}"
                raise Refuse(Code.CONFLICT, f"a missing file has arrived since; {remedy}")
        if batch.state == OPEN:
            store.close(batch)
        if marker := self._marker(batch):
            self.check.waive(batch.rule, marker)
        for part in (batch, *self._trees.parts_with_provisional_files(batch)):
            for entry in store.entries(part, "due_ms > ?", self._state.stamp_ms + HELD_MS // 2):
                store.remove(part, entry, "its upload was incomplete when the batch was closed")
        store.forget_names(batch)
        store.update(batch, marker=min(batch.marker, 1), source=0)  # no pending file precedes sequence 1
        if store.event_of(batch).state == FAILED:
            self._events.retry(EventRetry((batch.event,), actor=command.actor))
        self._audit.admin(
            clipped(f"event close {batch.event}: the batch of rule {batch.rule} in {batch.directory}"),
            actor=command.actor,
        )
        return {"events": 1}
