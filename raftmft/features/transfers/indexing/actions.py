"""Interprets `action` records: adds each attempt to its file's timeline, and derives the transfer's `delivery`."""

from __future__ import annotations

from raftmft.core.audit.kinds import (
    BATCH_CLOSED,
    BATCH_DONE,
    FILE_ADDED,
    FILE_REMOVED,
    GAVE_UP,
    ON_FAILURE,
    RULE_RUN,
    SENT,
    SENT_BY,
    SKIPPED,
    SUCCEEDED,
    ActionResult,
    ActionStep,
    BatchChange,
    Resent,
)
from raftmft.features.transfers.indexing.batches import BatchMembers
from raftmft.features.transfers.indexing.places import mark_of, next_move
from raftmft.features.transfers.indexing.values import DONE, FAILED, RETRYING, SUPERSEDED
from raftmft.features.transfers.indexing.writer import NumberedRecord, TransferWriter

MAX_MOVES_FOLLOWED = 16
ADDED_TEXT = "added to batch "
REMOVED_TEXT = "removed from batch "
"""These two are stored in the index, where ../lineage.py finds them. They cannot be reworded."""
_RUNNING = ""
_OUTCOMES = {SUCCEEDED: "ok", GAVE_UP: FAILED, SKIPPED: SKIPPED, SENT: SENT}
_WORST_FIRST = (FAILED, RETRYING, _RUNNING, SUPERSEDED, DONE)


class Actions:
    """The handler. The first attempt of an event decides which file it is about, and `events` remembers that."""

    def __init__(self, writer: TransferWriter) -> None:
        self._writer = writer
        self._db = writer.db
        self._batches = BatchMembers(writer.db)

    def attempted(self, record: NumberedRecord) -> None:
        """Handles `action`."""
        if (step := ActionStep.parse(record.target or "")) is None or not record.path:
            if record.path and (change := BatchChange.parse(record.target or "")):
                self._batch_changed(record, record.path, change)
            return
        if self._batches.of(step.event, 1):
            self._batch_attempted(record, record.path, step)
            return
        owner, transfer = self.transfers_of(step.event, record.path, step.cause)
        if step.action.startswith(ON_FAILURE) and self._batches.caused_by(step.cause) is not None:
            owner = transfer = self._file_of_batch(record.path, step.cause) or owner
        if not owner:
            return
        result = ActionResult.parse(record.outcome)
        rule = record.user.removeprefix("rule:")
        self._claim_copy(record, owner)
        self._writer.attach_scan(owner, record, record.path)
        outcome = _OUTCOMES.get(result.state, RETRYING)
        self._writer.step(
            owner, record, f"action {outcome}", record.path, detail=_sentence(rule, step, result), event=step.event
        )
        state = outcome if outcome in (FAILED, RETRYING) else DONE if step.is_last and outcome != SENT else _RUNNING
        if (
            state == DONE
            and self._db.execute(
                "SELECT 1 FROM steps WHERE owner = ? AND no >= ? AND event = ? AND what = 'action skipped'",
                (owner, transfer, step.event),
            ).fetchone()
        ):
            state = SUPERSEDED
        if step.action.startswith(ON_FAILURE):  # only the failed event says whether the file was delivered
            state = DONE
        self._db.execute("INSERT OR REPLACE INTO events VALUES (?,?,?,?)", (step.event, owner, transfer, state))
        self._update_delivery(transfer)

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
        # From now on, the resend says whether this rule has delivered the file.
        for (event,) in self._db.execute(
            "SELECT DISTINCT event FROM steps WHERE owner = ? AND user = ? AND what IN ('action failed', "
            "'action skipped')",
            (resent.key, f"rule:{resent.rule}"),
        ).fetchall():
            self._batches.set_state(event, DONE)
            self._db.execute("UPDATE events SET state = ? WHERE id = ?", (DONE, event))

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
            for transfer in self._batches.set_state(event, DONE):
                self._update_delivery(transfer)
        elif batch.change in (FILE_ADDED, FILE_REMOVED) and (owner := self.transfers_of(0, path, batch.cause)[0]):
            is_added = batch.change == FILE_ADDED
            if is_added:
                self._batches.add(event, owner, batch.cause)
            else:
                self._batches.remove(event, owner)
            text = f"{ADDED_TEXT}{event}" if is_added else f"{REMOVED_TEXT}{event}, because {detail}"
            self._writer.step(owner, record, "action ok", path, detail=f"Rule {rule}: {text}", event=event)
            self._update_delivery(owner)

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
        for transfer in self._batches.set_state(step.event, outcome if outcome in (FAILED, RETRYING) else _RUNNING):
            self._update_delivery(transfer)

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

    def _update_delivery(self, transfer: int) -> None:
        worst = next(
            (
                state
                for state in _WORST_FIRST
                if self._db.execute(
                    "SELECT 1 FROM events WHERE transfer = ? AND state = ? LIMIT 1", (transfer, state)
                ).fetchone()
            ),
            _RUNNING,
        )
        if self._writer.columns(transfer, "delivery") != (worst,):
            self._writer.change(transfer, delivery=worst)


def _sentence(rule: str, step: ActionStep, result: ActionResult) -> str:
    which = f", action {step.step} of {step.steps}" if step.steps > 1 else ""
    attempt = f", attempt {step.attempt}" if step.attempt > 1 or result.state not in (SUCCEEDED, SENT) else ""
    ending = {SUCCEEDED: "succeeded", GAVE_UP: "failed", SKIPPED: "was skipped", SENT: "has sent the file"}.get(
        result.state, "failed and will be retried"
    )
    return f"Rule {rule}{which}{attempt}: {step.action} {ending}" + (result.answer and f": {result.answer}")
