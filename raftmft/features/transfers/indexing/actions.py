"""Interprets `action` records: adds each attempt to its file's timeline, and follows the state of each event."""

from __future__ import annotations

import re

from raftmft.core.audit.kinds import (
    BATCH_CLOSED,
    BATCH_DONE,
    FILE_ADDED,
    FILE_REMOVED,
    GAVE_UP,
    HAS_CONFIRMED,
    ON_FAILURE,
    RULE_RUN,
    SENT,
    SENT_BY,
    SKIPPED,
    SUCCEEDED,
    WITHDRAWN,
    ActionResult,
    ActionStep,
    BatchChange,
    EventChange,
    Resent,
)
from raftmft.features.transfers.indexing.batches import OF_EVENT, BatchMembers
from raftmft.features.transfers.indexing.deliveries import names_in
from raftmft.features.transfers.indexing.places import mark_of, next_move
from raftmft.features.transfers.indexing.values import DONE, FAILED, RETRYING, SUPERSEDED, WAITING
from raftmft.features.transfers.indexing.writer import NumberedRecord, TransferWriter

MAX_MOVES_FOLLOWED = 16
MAX_REMOTE_PATHS = 4
"""The number of a transfer's remote paths in its search block. Further ones are found like derived files."""
ADDED_TEXT = "added to batch "
REMOVED_TEXT = "removed from batch "
"""These two are stored in the index, where ../lineage.py finds them. They cannot be reworded."""
_OUTCOMES = {SUCCEEDED: "ok", GAVE_UP: FAILED, SKIPPED: SKIPPED, SENT: SENT}
_PUSH = re.compile(
    rf"(?:{ON_FAILURE})?push to "
    r"(?:.*? \(connection (?P<connection>[^:]+?)\)(?: as (?P<name>.*?))?|connection (?P<missing>[^:]+?)|.*?)"
    r"(?: \(file \d+ of \d+\))?",
    re.DOTALL,
)
_STORED_AS = "stored as "
_NOTHING_LEFT = "skipped, because the rule no longer has this action"


class Actions:
    """The handler. The first record of an event decides which file it is about, and `events` remembers that."""

    def __init__(self, writer: TransferWriter) -> None:
        self._writer = writer
        self._db = writer.db
        self._batches = BatchMembers(writer.db)

    def attempted(self, record: NumberedRecord) -> None:
        """Handles `action`."""
        target = record.target or ""
        if change := EventChange.parse(target):
            self._changed(record, change)
        elif record.path and (batch := BatchChange.parse(target)):
            self._batch_changed(record, record.path, batch)
        elif record.path and (step := ActionStep.parse(target)):
            if self._batches.of(step.event, 1):
                self._batch_attempted(record, record.path, step)
            else:
                self._file_attempted(record, step)

    def requested(self, record: NumberedRecord) -> None:
        """Handles the `admin` record of one file of `rule run` or `transfer resend`."""
        writer = self._writer
        location = record.path
        target = record.target or ""
        if target.startswith(RULE_RUN) and (place := writer.places.current(location)):
            writer.step(place.upload, record, "run", location, detail=target.removeprefix(RULE_RUN))
        if (resent := Resent.parse(target)) is None or writer.columns(resent.key, "no") == (None,):
            return
        if not resent.rule:
            writer.step(resent.key, record, "put back", location)
            writer.arrive(record, location, resent.key, mark_of(record.digest), None)
            return
        writer.step(resent.key, record, "forced" if resent.is_forced else "resent", location, detail=resent.rule)
        self._db.execute("INSERT OR REPLACE INTO reports VALUES (?,?,?)", (record.idx, location, resent.key))
        # One entry can resend several uploads of a location. Their events follow in the same order.
        writer.note(record, f"resent {location}", [*(writer.take_note(record, f"resent {location}") or ()), resent.key])

    def _changed(self, record: NumberedRecord, change: EventChange) -> None:
        event = change.event
        if record.path.endswith("/"):  # an open batch, which has no file of its own
            self._db.execute("INSERT OR IGNORE INTO events (id, owner, transfer) VALUES (?,0,0)", (event,))
        elif change.state != WITHDRAWN and not self._has_row(event):
            resent = self._writer.take_note(record, f"resent {record.path}")
            if resent:
                self._writer.note(record, f"resent {record.path}", resent[1:])
            owner, transfer = (resent[0], resent[0]) if resent else self.transfers_of(event, record.path, change.cause)
            self._add(record, event, change.cause, owner, transfer)
        self._update(
            event,
            state=change.state,
            reason=ActionResult.parse(record.outcome).answer,
            remaining=":".join(change.connections),
        )
        if record.outcome.endswith(HAS_CONFIRMED):
            self._confirmed(record, event)
        if change.state == WITHDRAWN:
            # A rule did match, but the upload has turned out to be unfinished.
            self._writer.change(self.transfers_of(event, record.path, change.cause)[1], is_tracked=False)
            self._db.execute(f"DELETE FROM events WHERE {OF_EVENT}", (event,))

    def _confirmed(self, record: NumberedRecord, event: int) -> None:
        """Follows an administrator's word that the connection in the record has the file."""
        self._db.execute(
            f"UPDATE events SET reached = trim(reached || ':' || remaining, ':') WHERE {OF_EVENT}", (event,)
        )
        text = f"Rule {record.user.removeprefix('rule:')}: {ActionResult.parse(record.outcome).answer}"
        for (owner,) in self._db.execute(f"SELECT owner FROM events WHERE {OF_EVENT} AND owner", (event,)).fetchall():
            self._writer.step(owner, record, "action ok", record.path, detail=text, event=event)

    def _file_attempted(self, record: NumberedRecord, step: ActionStep) -> None:
        owner, transfer = self.transfers_of(step.event, record.path, step.cause)
        is_failure_action = step.action.startswith(ON_FAILURE)
        if is_failure_action and self._batches.caused_by(step.cause) is not None:
            owner = transfer = self._file_of_batch(record.path, step.cause) or owner
        result = ActionResult.parse(record.outcome)
        # Only the failed event says whether the file was delivered, so its failure actions get no rule.
        self._add(record._replace(user="") if is_failure_action else record, step.event, step.cause, owner, transfer)
        self._note_push(record, step, transfer, step.event)
        if not owner:
            return
        self._claim_copy(record, owner)
        self._writer.attach_scan(owner, record, record.path)
        outcome = _OUTCOMES.get(result.state, RETRYING)
        text = _sentence(record.user.removeprefix("rule:"), step, result)
        self._writer.step(owner, record, f"action {outcome}", record.path, detail=text, event=step.event)
        is_last = (step.is_last and outcome != SENT) or result.answer == _NOTHING_LEFT
        self._set_outcome(step.event, result, DONE if is_last else WAITING)

    def _has_row(self, event: int) -> bool:
        return self._db.execute("SELECT 1 FROM events WHERE id = ?", (event,)).fetchone() is not None

    def _add(self, record: NumberedRecord, event: int, cause: int, owner: int, transfer: int) -> None:
        """Adds the row of an event, unless it has one."""
        rule = record.user.removeprefix("rule:")
        if owner and not self._has_row(event):
            self._db.execute(
                "INSERT INTO events (id, owner, transfer, rule, location) VALUES (?,?,?,?,?)",
                (event, owner, transfer, rule, self._first_location(record, cause, transfer)),
            )
            self._writer.stale.add(transfer)

    def _first_location(self, record: NumberedRecord, cause: int, transfer: int) -> str:
        """Returns the location under which the rule knows a file. That of a resent file may have changed since."""
        if self._db.execute("SELECT 1 FROM reports WHERE idx = ? AND location = ?", (cause, record.path)).fetchone():
            known = self._db.execute(
                "SELECT DISTINCT location FROM events WHERE transfer = ? AND rule = ? LIMIT 2",
                (transfer, record.user.removeprefix("rule:")),
            ).fetchall()
            if len(known) == 1:
                return str(known[0][0])
        return record.path

    def _set_outcome(self, event: int, result: ActionResult, state: str) -> None:
        """Gives an event the state that follows an attempt, which is `state` unless the attempt has failed."""
        outcome = _OUTCOMES.get(result.state, RETRYING)
        values = (outcome if outcome in (FAILED, RETRYING) else state, result.answer if outcome == FAILED else "")
        if self._db.execute("SELECT state, reason FROM events WHERE id = ?", (event,)).fetchone() != values:
            self._update(event, state=values[0], reason=values[1])

    def _update(self, event: int, **columns: str) -> None:
        """Changes an event, with all its files if it is a batch."""
        assignments = ", ".join(f"{name} = ?{number}" for number, name in enumerate(columns, 2))
        self._db.execute(f"UPDATE events SET {assignments} WHERE {OF_EVENT}", (event, *columns.values()))
        if columns["state"] == DONE:
            self._db.execute(
                f"UPDATE events SET state = ?2 WHERE {OF_EVENT} AND EXISTS (SELECT 1 FROM steps WHERE "
                "owner = events.owner AND event = ?1 AND what = 'action skipped')",
                (event, SUPERSEDED),
            )
        self._writer.stale.update(
            no for (no,) in self._db.execute(f"SELECT transfer FROM events WHERE {OF_EVENT}", (event,))
        )

    def _note_push(self, record: NumberedRecord, step: ActionStep, transfer: int, row: int | None) -> None:
        """If an attempt is a push, follows its connection in a row of `events`, and adds it to `pushes`."""
        if (push := _PUSH.fullmatch(step.action)) is None:
            return
        connection = push["connection"] or push["missing"] or ""
        result = ActionResult.parse(record.outcome)
        known = self._db.execute("SELECT remaining, reached FROM events WHERE id = ?", (row,)).fetchone()
        if connection and known:
            remaining, reached = map(names_in, known)
            if connection not in remaining:  # an old log has not announced it
                remaining.append(connection)
            if result.state in (SUCCEEDED, SKIPPED):
                reached = sorted({*reached, connection})
                if step.is_last_file:
                    remaining.remove(connection)
            self._db.execute(
                "UPDATE events SET remaining = ?, reached = ? WHERE id = ?",
                (":".join(remaining), ":".join(reached), row),
            )
            self._writer.stale.add(transfer)
        if result.state != SUCCEEDED:
            return
        path = push["name"] or record.path.rpartition("/")[2]  # an AS2 message has only a name
        if result.answer.startswith(_STORED_AS):
            path = result.answer.removeprefix(_STORED_AS)
        rule = record.user.removeprefix("rule:")
        self._db.execute(
            "INSERT INTO pushes VALUES (?,?,?,?,?,?,?,?,?)",
            (transfer, record.no, record.idx, record.time, rule, step.event, connection, record.path, path),
        )
        line = "/" + path.lstrip("/")
        paths = (self._writer.columns(transfer, "remote")[0] or "").splitlines()
        if len(paths) >= MAX_REMOTE_PATHS:
            self._writer.arrivals.append((transfer, record.no, line))
        elif transfer and line not in paths:
            self._writer.change(transfer, remote="\n".join([*paths, line]))

    def _batch_changed(self, record: NumberedRecord, path: str, batch: BatchChange) -> None:
        event = batch.event
        rule = record.user.removeprefix("rule:")
        detail = ActionResult.parse(record.outcome).answer
        if batch.change == BATCH_CLOSED:
            self._batches.close(event, batch.cause)
            numbers, _, senders = detail.partition(SENT_BY)
            self._batches.describe(event, path, numbers)
            text = f"Rule {rule}: batch {event} has collected the files of {senders}"
            for owner in self._batches.of(event) if senders else ():
                self._writer.step(owner, record, "action ok", path, detail=text, event=event)
        elif batch.change == BATCH_DONE:
            self._update(event, state=DONE, reason="")
        elif batch.change in (FILE_ADDED, FILE_REMOVED) and (owner := self.transfers_of(0, path, batch.cause)[0]):
            is_added = batch.change == FILE_ADDED
            if is_added:
                self._batches.add(event, rule, owner, self._first_location(record, batch.cause, owner), batch.cause)
            else:
                self._db.execute("DELETE FROM events WHERE id = ?", (self._batches.row_of(event, owner, path),))
                self._writer.change(owner, is_tracked=False)
            text = f"{ADDED_TEXT}{event}" if is_added else f"{REMOVED_TEXT}{event}, because {detail}"
            self._writer.step(owner, record, "action ok", path, detail=f"Rule {rule}: {text}", event=event)
            self._writer.stale.add(owner)

    def _batch_attempted(self, record: NumberedRecord, path: str, step: ActionStep) -> None:
        """All files of a batch get its failure and the steps that concern them all, but only the first retry."""
        result = ActionResult.parse(record.outcome)
        rule = record.user.removeprefix("rule:")
        outcome = _OUTCOMES.get(result.state, RETRYING)
        text = _sentence(rule, step, result)
        is_whole = self._batches.is_whole(step.event, step.cause)
        own = 0 if is_whole else self._file_of_batch(path, step.cause)
        if own:
            self._claim_copy(record, own)
            self._writer.attach_scan(own, record, path)
        is_for_all = outcome == FAILED or (is_whole and (outcome != RETRYING or step.attempt == 1))
        for owner in self._batches.of(step.event) if is_for_all else (own,):
            self._writer.step(
                owner,
                record,
                f"action {outcome}",
                path,
                event=step.event,
                detail=text if is_whole or owner == own else f"{text} (for {path} of the same batch)",
            )
            if is_whole or owner == own:
                self._note_push(record, step, owner, self._batches.row_of(step.event, owner))
        self._set_outcome(step.event, result, WAITING)

    def _file_of_batch(self, location: str, cause: int) -> int:
        return self._batches.caused_by(cause) or self.transfers_of(0, location, cause)[0]

    def transfers_of(self, event: int, location: str, cause: int) -> tuple[int, int]:
        """Returns the transfer whose timeline has the file, and the transfer that caused the event. Both may be 0."""
        if event and self._batches.of(event, 1):
            return (owner := self._file_of_batch(location, cause)), owner
        if known := self._db.execute("SELECT owner, transfer FROM events WHERE id = ?", (event,)).fetchone():
            return known[0], known[1]
        report = self._db.execute("SELECT no FROM reports WHERE idx = ? AND location = ?", (cause, location)).fetchone()
        if report is not None:
            return report[0], report[0]
        place = self._writer.places.last(location, cause)
        moved: str | None = location
        after = cause
        for _ in range(MAX_MOVES_FOLLOWED):  # the event has the location that the file had at the time
            if moved is None or (move := next_move(self._db, moved, after)) is None:
                break
            moved = move.apply(moved)
            after = move.idx
        if moved != location:
            place = self._writer.places.last(moved, cause) if moved else None
        place = place or self._writer.places.last(location)
        upload = place.upload if place else 0
        name = location[location.rfind("/") :]
        for download, path in self._db.execute(
            "SELECT no, path FROM transfers WHERE upload = ? AND idx = ? AND result = 'ok'", (upload, cause)
        ):
            if path.endswith(name):
                return upload or download, download
        return upload, upload

    def _claim_copy(self, record: NumberedRecord, owner: int) -> None:
        """Corrects the original of a copy in the same entry. Its source may have been overwritten since the event."""
        if (copy := self._writer.take_note(record, "copy")) is None or copy[1] == owner:
            return
        no, guess, target, size, digest = copy
        if not self._db.execute(
            "UPDATE OR REPLACE steps SET owner = ? WHERE owner = ? AND no >= ? AND what != 'replaced'",
            (owner, guess, no),
        ).rowcount:
            self._writer.step(
                owner, record._replace(no=no, size=size, digest=digest), "copied", target, source=record.path
            )
        else:
            self._writer.add_name(owner, no, target)
        if (place := self._writer.places.current(target)) is not None:
            self._writer.places.update(place._replace(upload=owner))


def _sentence(rule: str, step: ActionStep, result: ActionResult) -> str:
    which = f", action {step.step} of {step.steps}" if step.steps > 1 else ""
    attempt = f", attempt {step.attempt}" if step.attempt > 1 or result.state not in (SUCCEEDED, SENT) else ""
    ending = {SUCCEEDED: "succeeded", GAVE_UP: "failed", SKIPPED: "was skipped", SENT: "has sent the file"}.get(
        result.state, "failed and will be retried"
    )
    return f"Rule {rule}{which}{attempt}: {step.action} {ending}" + (result.answer and f": {result.answer}")
