"""Interprets the records of uploads: opens for writing, publishes, inspections, partial uploads and failures."""

from __future__ import annotations

import re
from typing import NamedTuple

from raftmft.core.audit import kinds
from raftmft.core.audit.kinds import Failure, PullOrigin
from raftmft.core.fs.block_rollback import ROLLED_BACK
from raftmft.core.fs.blocks import MARGIN_MS, QUIET_MS
from raftmft.core.fs.fresh_uploads import FRESH_MS
from raftmft.core.outcome import EXISTS_SUFFIX
from raftmft.core.protocols import FTPS
from raftmft.features.transfers.indexing.failures import ENDING, REFUSAL, REPORT, Failures
from raftmft.features.transfers.indexing.places import FilePlace, mark_of
from raftmft.features.transfers.indexing.sessions import bounded
from raftmft.features.transfers.indexing.values import FAILED, OK, PENDING, UPLOAD
from raftmft.features.transfers.indexing.writer import NumberedRecord, Scan, TransferWriter, label_of, packed
from raftmft.text.amounts import size_text

NOT_RECORDED = "the file was opened but never stored; the cause was not recorded"
_HELD = re.compile(rf"{kinds.HELD_AS}\d+ for (.*)", re.DOTALL)
_REFUSED = (kinds.REFUSED_BY, kinds.QUARANTINED_BY, kinds.NOT_INSPECTED_BY)
_UPLOAD_COMMANDS = (
    "BeginUpload",
    "Publish",
    "ScreenedPublish",
    "Checkpoint",
    "PutFile",
    "RegisterUpload",
    "ResumableCreate",
    "ConditionalPublish",
    "PublishStaged",
    "PublishInline",
    "As2Receive",
)


class Opened(NamedTuple):
    """A file that is open for writing, with the position of its `open` record. `size` is what it had at that time.

    With `may_have_failed`, a failure of its path was reported. Reports are delayed, so it may be an earlier one's.
    """

    location: str
    size: int
    no: int
    idx: int
    time: int
    hash: str
    may_have_failed: bool = False


class Uploads:
    """The handlers. An upload gets its row when it has a result."""

    def __init__(self, writer: TransferWriter, failures: Failures) -> None:
        self._writer = writer
        self._db = writer.db
        self._places = writer.places
        self._failures = failures

    def opened(self, record: NumberedRecord) -> None:
        """Handles an `open` for writing."""
        writes = self._writer.session(record).writes
        if (earlier := writes.get(record.path)) is not None and not self._writer.state.records_failures:
            self._never_stored(record, record.path, Opened(*earlier), Failure("error", NOT_RECORDED))
        writes[record.path] = [record.location, record.size or 0, record.no, record.idx, record.time, record.hash.hex()]
        bounded(writes)

    def published(self, record: NumberedRecord) -> None:
        """Handles `publish`."""
        writer = self._writer
        location = record.location
        mark = mark_of(record.digest)
        there = self._places.current(location)
        is_tracked = writer.state.records_event_states
        content = {"size": record.size, "digest": packed(record.digest), "is_tracked": is_tracked}
        if (no := writer.take_note(record, "released")) is not None:
            writer.change(no, record, result=OK, detail=None, **content)
            if writer.columns(no, "path") == (record.path,):  # after a rename, its label was only inferred
                writer.change(no, label=record.label)
            writer.step(no, record, "published", location)
        else:
            opened = self._close(record, may_have_moved=there is None)
            if there is not None and self._continues(record, there, opened):
                writer.change(there.upload, record, **content)
                if opened and writer.state.waits_for_senders:  # one step, however many pieces there are
                    self._db.execute("DELETE FROM steps WHERE owner = ? AND what = 'continued'", (there.upload,))
                    writer.step(there.upload, record, "continued", location, detail=size_text(record.size or 0))
                self._places.update(there._replace(mark=mark))
                writer.attach_scan(there.upload, record, location)
                return
            no = writer.add(record, UPLOAD, OK, location, is_tracked=is_tracked)
            if opened is not None and opened.size and there is None:
                self._resumed(record, opened)
        writer.attach_scan(no, record, location)
        writer.arrive(record, location, no, mark, there)

    def pulled(self, record: NumberedRecord) -> None:
        """Handles `pull`, whose entry has already published, held or refused the file."""
        row = self._db.execute(
            "SELECT no FROM (SELECT no, idx, ordinal FROM transfers ORDER BY no DESC LIMIT ?) WHERE "
            "idx = ? AND ordinal = 1",
            (self._writer.state.ordinal, record.idx),
        ).fetchone()
        if row is None and record.outcome == "ok" and (there := self._places.current(record.location)) is not None:
            row = (there.upload,)  # it has replaced an empty file, and continues that upload
        if row is not None and (origin := PullOrigin.parse(record.target or "")) is not None:
            detail = f"from {origin.path} on the connection {origin.connection} by the job {origin.job}"
            self._writer.step(row[0], record, "pulled", record.location, detail=detail)

    def failed(self, record: NumberedRecord) -> None:
        """Handles `upload_failed`."""
        if no := self._writer.take_note(record, "pending refused"):  # the preceding `inspect` record has failed its row
            self._failures.reported(record, no)
        elif (failure := self._failures.unexplained(record, UPLOAD)) is not None:
            if (opened := self._close(record)) is not None:
                self._writer.session(record).writes[record.path] = list(opened._replace(may_have_failed=True))
            self._failures.add(record, UPLOAD, REPORT, record.location if record.path else "", failure)

    def partial(self, record: NumberedRecord) -> None:
        """Handles `partial`."""
        writer = self._writer
        key = (record.user, record.path)
        size = size_text(record.size or 0)
        location = writer.mounts.label(*key) or record.location
        if record.outcome in ("expired", "discarded"):
            writer.step(self._take_partial(record), record, f"partial {record.outcome}", location)
        elif record.outcome.startswith(ROLLED_BACK):
            if (there := self._places.current(record.location)) is not None:
                writer.change(there.upload, record, result=FAILED, reason="error", detail=record.outcome)
                writer.leave(record, there, "discarded", record.location, record.outcome.removeprefix(ROLLED_BACK))
        elif record.outcome == "kept":
            no = self._fail(record, ENDING, location, Failure("connection lost", f"interrupted after {size}"))
            writer.step(no, record, "partial kept", location, detail=size)
            self._db.execute("INSERT OR REPLACE INTO partials VALUES (?,?,?)", (*key, no))
        else:
            self._fail(record, ENDING, location, Failure("error", f"abandoned after {size}"))

    def refused_by_retention(self, record: NumberedRecord) -> bool:
        """Handles a `retention` record of a refusal, whose path is a location. Returns whether it was of an upload."""
        command, _, detail = record.outcome.removeprefix(kinds.REFUSED_COMMAND).partition(": ")
        if command not in _UPLOAD_COMMANDS or record.session is None:
            return False
        path = self._writer.mounts.path(record.user, record.path)
        self._fail(record._replace(path=path), REFUSAL, record.path, Failure("retention", detail))
        return True

    def session_ended(self, record: NumberedRecord) -> None:
        """Adds a failed row for each file that the session has opened and not stored, unless the log has records
        of these failures.
        """
        session = self._writer.session(record)
        if record.kind != "logout":
            failure = Failure("connection lost", f"the session ended during the upload ({record.outcome})")
        else:
            failure = Failure("error", NOT_RECORDED)
        if not self._writer.state.records_failures:
            for path, opened in session.writes.items():
                self._never_stored(record, path, Opened(*opened), failure)
        session.writes.clear()
        self._failures.session_ended(record)
        session.ended = max(1, record.time)

    # --- inspection ------------------------------------------------------------------------------------------------
    def inspected(self, record: NumberedRecord) -> None:
        """Handles `inspect`. It is about an upload, a pending file, a rename, or a file that a rule delivers."""
        writer = self._writer
        outcome = record.outcome
        location = record.location
        if outcome == kinds.ATTRIBUTES_SET_WHILE_HELD:
            return
        if (held := _HELD.fullmatch(outcome)) is not None:
            self._close(record, may_have_moved=True)
            no = writer.add(record, UPLOAD, PENDING, location, detail=f"waiting for inspection by {held[1]}")
            self._db.execute(
                "INSERT INTO pending VALUES (?,?,?,?,?,?)",
                (no, record.user, record.session, record.path, location, mark_of(record.digest)),
            )
            writer.step(no, record, "held", location, detail=held[1])
        elif (pending := self._pending(record)) is not None:
            self._decided(record, *pending)
        elif not outcome.startswith(_REFUSED):
            arrived = self._places.current(location)
            if arrived is not None and arrived.idx == record.idx:  # a rule's move is recorded before its inspection
                writer.step(arrived.upload, record, "accepted", location, detail=outcome)
            else:
                writer.note(record, "scan", Scan(record.no, "accepted", outcome, record.path))
        else:
            self._refused(record)

    def _refused(self, record: NumberedRecord) -> None:
        writer = self._writer
        outcome = record.outcome
        location = record.location
        scan = _rejection(record)
        if scan.quarantine:
            location = writer.mounts.label(record.user, record.path) or f"/{record.user}{record.path}"
        failure = Failure("scan result", outcome)
        writer.note(record, "scan", scan)
        if record.path in writer.session(record).writes or self._failures.find(
            record, UPLOAD, REFUSAL, location, failure.reason
        ):
            no = self._fail(record, REFUSAL, location, failure)
            writer.change(no, size=record.size, digest=packed(record.digest))
            writer.attach_scan(no, record, location)

    def _pending(self, record: NumberedRecord) -> tuple[int, str] | None:
        """Returns the key and location of the pending file that an `inspect` record is about.

        The record has the file's current path, which differs if a directory above it was renamed, and has only the
        name if the user or folder was removed.
        """
        rows = self._db.execute(
            "SELECT no, location, path, session FROM pending WHERE user = ? AND mark = ?",
            (record.user, mark_of(record.digest)),
        ).fetchall()
        if not rows or record.path in self._writer.session(record).writes:
            return None
        name = record.path.rpartition("/")[2]
        is_verdict = not record.outcome.endswith(kinds.WHILE_HELD)
        rows = [
            row for row in rows if row[2].rpartition("/")[2] == name and (row[3] == record.session or not is_verdict)
        ]
        return min(rows, key=lambda row: row[2] != record.path)[:2] if rows else None

    def _decided(self, record: NumberedRecord, no: int, location: str) -> None:
        writer = self._writer
        outcome = record.outcome
        if outcome == kinds.RENAMED_WHILE_HELD:
            path = record.target or record.path
            target = writer.mounts.label(record.user, path) or f"/{record.user}{path}"
            self._db.execute("UPDATE pending SET path = ?, location = ? WHERE no = ?", (path, target, no))
            writer.step(no, record, "renamed pending", target, source=location)
            self.renamed(record, no, location, target)
            return
        if outcome.startswith(kinds.STILL_HELD):
            writer.change(no, detail=f"waiting for inspection: {outcome.removeprefix(kinds.STILL_HELD)}")
            writer.step(no, record, "undecided", location, detail=outcome.removeprefix(kinds.STILL_HELD))
            return
        self._db.execute("DELETE FROM pending WHERE no = ?", (no,))
        if outcome.startswith((kinds.ACCEPTED, kinds.RELEASED)):
            writer.step(no, record, "accepted", location, detail=outcome)
            writer.note(record, "released", no)
        elif outcome.startswith(_REFUSED):
            writer.change(no, record, result=FAILED, reason="scan result", detail=outcome)
            writer.note(record, "pending refused", no)
            writer.note(record, "scan", _rejection(record))
            writer.attach_scan(no, record, location)
        else:
            reason = "scan result" if outcome.startswith(kinds.DROPPED_BY) else "error"
            writer.change(no, record, result=FAILED, reason=reason, detail=outcome)
            writer.step(no, record, "dropped", location, detail=outcome)

    # --- for the handlers of renames and removals --------------------------------------------------------------------
    def renamed(self, record: NumberedRecord, no: int, source: str, target: str) -> None:
        """Gives an upload its final name if a client's rename completes it.

        After any other prompt rename by the sender, a search finds the upload under both names.
        """
        user, session, time, path, label, origin = self._writer.columns(no, "user, session, time, path, label, origin")
        if user != record.user or (label or f"/{user}{path}") != source:
            return
        is_prompt = session == record.session and record.time - time <= FRESH_MS
        is_temporary = self._writer.is_temporary(source)
        if is_temporary or self._is_awaiting_sender(no, record.time):
            alias = None if is_temporary else path
            self._writer.change(no, path=record.target, label=label_of(target), origin=origin or source, alias=alias)
            self._writer.change(no, is_tracked=self._writer.state.records_event_states)
            if self._writer.columns(no, "result") == (FAILED,):  # an earlier rename had failed
                self._writer.change(no, result=OK, reason=None, detail=None)
            self._absorb_placeholder(record, no, target)
        elif is_prompt:
            self._writer.change(no, alias=record.target)

    def rename_failed(self, record: NumberedRecord, no: int, failure: Failure) -> bool:
        """Marks an upload as failed if its sender could not give it its final name, and returns whether it did."""
        *facts, origin = self._writer.columns(no, "session, path, result, origin")
        if facts != [record.session, record.path, OK] or not self._writer.is_temporary(record.path):
            return False
        self._writer.change(
            no, result=FAILED, reason=failure.reason, detail=failure.detail, origin=origin or record.location
        )
        return True

    def final_rename_refused(self, record: NumberedRecord, no: int) -> None:
        """Marks an upload as failed whose temporary file is removed because it could not get its final name."""
        if (scan := self._writer.attach_scan(no, record, record.location)) is not None:
            self._writer.change(no, alias=scan.path)
        reason = (
            "scan result"
            if scan
            else "retention"
            if self._writer.take_note(record, "protected")
            else "exists"
            if record.outcome.endswith(EXISTS_SUFFIX)
            else "permission"
        )
        self._writer.change(
            no,
            record,
            result=FAILED,
            reason=reason,
            detail=record.outcome,
            origin=self._writer.columns(no, "origin")[0] or record.location,
        )

    # --- helpers -------------------------------------------------------------------------------------------------
    def _close(self, record: NumberedRecord, *, may_have_moved: bool = False) -> Opened | None:
        """Removes and returns the open that a record ends. Its directory may have been renamed in the meantime."""
        writes = self._writer.session(record).writes
        opened = writes.pop(record.path, None)
        if opened is None and may_have_moved and writes:
            name = record.path[record.path.rfind("/") :]
            opened = writes.pop(next((path for path in writes if path.endswith(name)), ""), None)
        return None if opened is None else Opened(*opened)

    def _continues(self, record: NumberedRecord, there: FilePlace, opened: Opened | None) -> bool:
        """Returns whether a publish belongs to the upload that is already at its location.

        That is so after an fsync, which needs no new open, if the sender fills its empty or temporary file or promptly
        appends to its file, and for a later block of an FTP upload.
        """
        user, session, time, size, result = self._writer.columns(there.upload, "user, session, time, size, result")
        if user != record.user or result != OK:
            return False
        if opened is None:
            return bool(session == record.session)
        if 0 < opened.size == size and self._is_awaiting_sender(there.upload, opened.time):
            return True
        is_unfinished = (not size and bool(record.size)) or (
            session == record.session and self._writer.is_temporary(record.path)
        )
        if (
            session == record.session
            and 0 < opened.size == size
            and not self._is_handled(there.upload)
            and self._db.execute("SELECT 1 FROM sessions WHERE id = ? AND protocol = ?", (session, FTPS)).fetchone()
        ):
            return self._writer.state.joins_ftps_blocks
        return is_unfinished and record.time - time <= FRESH_MS and not self._is_handled(there.upload)

    def _is_handled(self, no: int) -> bool:
        """Returns whether a rule has finished with an upload, or has attempted it in vain."""
        return bool(
            self._db.execute(
                "SELECT 1 FROM events WHERE transfer = ?1 AND state IN ('done', 'superseded') UNION ALL "
                "SELECT 1 FROM steps WHERE owner = ?1 AND what IN ('action retrying', 'action failed')",
                (no,),
            ).fetchone()
        )

    def _is_awaiting_sender(self, no: int, time: int) -> bool:
        """Returns whether its user's request at this time is still part of an upload (core/fs/blocks.py)."""
        if not self._writer.state.waits_for_senders:
            return False
        sender, began = self._writer.columns(no, "session, time")
        (latest,) = self._db.execute(
            "SELECT max(time) FROM steps WHERE owner = ? AND what IN ('continued', 'renamed', 'moved')", (no,)
        ).fetchone()
        if time - (latest or began) >= QUIET_MS + MARGIN_MS or self._is_handled(no):
            return False
        return not self._writer.sessions.get(sender, time).ended  # a client may continue in another session

    def _absorb_placeholder(self, record: NumberedRecord, no: int, location: str) -> None:
        """Hides the empty file with which a client has reserved the final name."""
        if (place := self._places.last(location)) is None or place.upload == no:
            return
        session, time, size = self._writer.columns(place.upload, "session, time, size")
        if (
            session == record.session
            and size == 0
            and not self._is_handled(place.upload)
            and record.time - time <= FRESH_MS
            and (self._writer.columns(no, "size") != (0,))
        ):
            self._writer.change(place.upload, merged=no)

    def _resumed(self, record: NumberedRecord, opened: Opened) -> None:
        if interrupted := self._take_partial(record):
            self._writer.step(interrupted, record, "resumed", record.location, other=record.no)
            self._writer.step(
                record.no, record, "resumes", record.location, detail=size_text(opened.size), other=interrupted
            )

    def _take_partial(self, record: NumberedRecord) -> int:
        key = (record.user, record.path)
        row = self._db.execute("SELECT no FROM partials WHERE user = ? AND path = ?", key).fetchone()
        self._db.execute("DELETE FROM partials WHERE user = ? AND path = ?", key)
        return row[0] if row else 0

    def _fail(self, record: NumberedRecord, source: str, location: str, failure: Failure) -> int:
        """Adds or completes the row of a failed upload. A file that is still open has no row yet."""
        if (opened := self._close(record)) is not None:
            location = opened.location
        recent = self._failures.find(record, UPLOAD, source, location, failure.reason)
        if recent is not None and (opened is None or opened.may_have_failed):
            return self._failures.complete(recent, record, source, location, failure)
        return self._failures.add(record, UPLOAD, source, location, failure)

    def _never_stored(self, record: NumberedRecord, path: str, opened: Opened, failure: Failure) -> None:
        """Adds a failed row for an open without a result.

        No row is added if the client may have left an existing file unchanged.
        """
        there = self._places.current(opened.location)
        if there is not None and (
            opened.size or there.idx > opened.idx or self._writer.columns(there.upload, "size") == (0,)
        ):
            return
        began = record._replace(
            idx=opened.idx,
            time=opened.time,
            path=path,
            size=None,
            digest=None,
            no=opened.no,
            hash=bytes.fromhex(opened.hash),
        )
        self._failures.add(began, UPLOAD, ENDING, opened.location, failure)


def _rejection(record: NumberedRecord) -> Scan:
    quarantine = record.target if record.outcome.startswith(kinds.QUARANTINED_BY) else None
    return Scan(record.no, "rejected", record.outcome, record.path, quarantine, mark_of(record.digest))
