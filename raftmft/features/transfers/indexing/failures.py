"""Makes one row of the several records that can describe a failed transfer.

Except in the oldest logs, each failure has an `upload_failed` or `download_failed` record. The state machine may also
write a record of its own: `inspect` or `retention` for a refusal, and `partial` or `read_end` when the transfer ends.
These come in either order. Whichever is first adds the row, and the others complete it.
"""

from __future__ import annotations

from typing import Any

from raftmft.core.audit.kinds import ENDED_BY_SERVER, Failure
from raftmft.core.fs.opens import CONNECTION_LOST
from raftmft.core.identity.sessions import WORKER_DIED
from raftmft.features.transfers.indexing.sessions import LINGER_MS
from raftmft.features.transfers.indexing.values import FAILED
from raftmft.features.transfers.indexing.writer import NumberedRecord, TransferWriter, label_of

REPORT = "report"
"""A source of a failure: the `upload_failed` or `download_failed` record."""
REFUSAL = "refusal"
"""A source of a failure: a refusal by the state machine."""
ENDING = "ending"
"""A source of a failure: the end of the transfer."""
MAX_RECENT = 256
CUT_MS = 2000
"""How long the record of a transfer's end can precede that of the session's end that has caused it."""
_NOT_CUT = ("closed", "idle", CONNECTION_LOST, WORKER_DIED)
"""The ends of a session in which the server has not stopped a transfer."""
_SAME_CAUSE = ({"scan result", "unavailable", "error"}, {"retention", "permission"})
"""A report and a refusal describe the same failure only if their reasons are in one of these sets."""


class Failures:
    """The recent failures of each session, as [kind, path, location, key, time, reason, sources]."""

    def __init__(self, writer: TransferWriter) -> None:
        self._writer = writer

    def find(self, record: NumberedRecord, kind: str, source: str, location: str, reason: str) -> list[Any] | None:
        """Returns the oldest recent failure that a record from this source describes again."""
        for recent in self._writer.session(record).failures:
            its_kind, path, its_location, _, time, its_reason, sources = recent
            if its_kind != kind or source in sources or time < record.time - LINGER_MS:
                continue
            has_other_cause = (
                source != ENDING
                and sources != [ENDING]
                and not any({reason, its_reason} <= reasons for reasons in _SAME_CAUSE)
            )
            if (path == record.path or its_location == location) and not has_other_cause:
                return recent
        return None

    def add(
        self, record: NumberedRecord, kind: str, source: str, location: str, failure: Failure, **columns: Any
    ) -> int:
        """Adds the row of a failed transfer, and returns its key."""
        no = self._writer.add(
            record, kind, FAILED, location, reason=failure.reason, detail=failure.detail, times=failure.times, **columns
        )
        recent = self._writer.session(record).failures
        recent.append([kind, record.path, location, no, record.time, failure.reason, [source]])
        del recent[:-MAX_RECENT]
        self._attribute(record, recent[-1])
        if source == REPORT:
            self.reported(record, no)
        return no

    def complete(self, recent: list[Any], record: NumberedRecord, source: str, location: str, failure: Failure) -> int:
        """Adds what a further record knows to the row of a recent failure, and returns the row's key.

        A report has the best reason and path. A refusal has the best detail, because it names the rule.
        """
        no = recent[3]
        sources = recent[6]
        columns: dict[str, Any] = {}
        if source == REPORT:
            self.reported(record, no)
            columns |= {"reason": failure.reason, "path": record.path, "label": label_of(location)}
        if source == REFUSAL and REPORT not in sources:
            columns["reason"] = failure.reason
        if failure.detail and (source == REFUSAL or (source == REPORT and REFUSAL not in sources)):
            columns["detail"] = failure.detail
        if record.size is not None and self._writer.columns(no, "size") == (None,):
            columns["size"] = record.size
        if columns:
            self._writer.change(no, **columns)
        recent[5] = columns.get("reason", recent[5])
        sources.append(source)
        self._attribute(record, recent)
        return int(no)

    def session_ended(self, record: NumberedRecord) -> None:
        """If the server has ended the session, gives its cause to the transfers that end with it."""
        if record.kind == "session_expired" or record.outcome in _NOT_CUT:
            return
        session = self._writer.session(record)
        session.cut = record.outcome
        for recent in session.failures:
            if recent[4] >= record.time - CUT_MS:
                self._attribute(record, recent)

    def _attribute(self, record: NumberedRecord, recent: list[Any]) -> None:
        """Only a report knows who has ended a transfer, and only the end of the session always knows why."""
        _, _, _, no, _, reason, sources = recent
        is_ours = reason == ENDED_BY_SERVER or (reason == CONNECTION_LOST and REPORT not in sources)
        if is_ours and (cut := self._writer.session(record).cut):
            progress = "" if REPORT in sources else f"{self._writer.columns(no, 'detail')[0]}; "
            self._writer.change(no, reason=ENDED_BY_SERVER, detail=f"{progress}the session was ended: {cut}")

    def reported(self, record: NumberedRecord, no: int) -> None:
        """Remembers the transfer that a report is about, because the report may trigger rules."""
        self._writer.db.execute("INSERT OR REPLACE INTO reports VALUES (?,?,?)", (record.idx, record.location, no))

    def unexplained(self, record: NumberedRecord, kind: str) -> Failure | None:
        """Completes the rows that a report describes. Returns the failures in it that have no row yet, or None."""
        failure = Failure.parse(record.outcome)
        for times in range(failure.times, 0, -1):
            if (recent := self.find(record, kind, REPORT, record.location, failure.reason)) is None:
                return failure._replace(times=times)
            self.complete(recent, record, REPORT, record.location, failure)
        return None
