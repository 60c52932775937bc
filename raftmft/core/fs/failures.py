"""Writes the audit records of failed client operations (audit/kinds.py). Requires feature level 10.

A refused command is rolled back, and many failures never become a command at all. The member that served the client
therefore reports them afterwards, in batches of limited rate (node/services/failures.py). Only the uploads of a member
or worker that has died are recorded here without a report.

A member that was declared dead may still be running, and report the same uploads later. It may also report an upload
that it could not end, and then die. Whichever record is written first leaves the upload's ID in `failed_uploads`, which
suppresses the second one.
"""

from __future__ import annotations

from typing import Any

from raftmft.core.audit.commands import FailedOperation, RecordFailures
from raftmft.core.audit.kinds import FAILURE_KINDS, REASONS, UPLOAD_FAILED, Failure
from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import EXPECTED_FILES, Handlers
from raftmft.core.fs.namespace import Namespace
from raftmft.core.fs.uploads import Uploads
from raftmft.core.identity.access.permissions import Principal
from raftmft.core.outcome import Code
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import Refuse, State
from raftmft.text.display import clipped, one_line

MAX_FAILURES = 100
"""Limits the records of one RecordFailures."""
MAX_DETAIL_CHARS = 1024
MAX_LISTED_UPLOADS = 16
"""How many of the uploads that end with one session get their own records. The others share one."""
MAX_REMEMBERED_UPLOADS = 10_000


class FailureRecords:
    """Applies RecordFailures, and records the uploads that nobody is left to report."""

    def __init__(
        self, state: State, settings: ClusterSettings, namespace: Namespace, uploads: Uploads, audit: AuditWriter
    ) -> None:
        self._state = state
        self._settings = settings
        self._namespace = namespace
        self._uploads = uploads
        self._audit = audit
        self.handlers: Handlers = {RecordFailures: self._record_batch}

    def _record_batch(self, command: RecordFailures) -> dict[str, Any]:
        if len(command.failures) > MAX_FAILURES:
            raise Refuse(Code.INVALID, f"at most {MAX_FAILURES} failures can be recorded at once")
        if any(one.kind not in FAILURE_KINDS or one.reason not in REASONS or one.times < 1 for one in command.failures):
            raise Refuse(Code.INVALID, "a failure has an unknown kind or reason, or no count")
        db = self._state.db
        batch = (command.member, command.batch)
        if db.execute("SELECT 1 FROM failure_batches WHERE member = ? AND batch = ?", batch).fetchone():
            return {}
        db.execute("DELETE FROM failure_batches WHERE member NOT IN (SELECT id FROM members)")
        db.execute("INSERT OR REPLACE INTO failure_batches VALUES (?,?)", batch)
        for failure in command.failures:
            if failure.upload and self._was_recorded(failure.upload):
                continue
            if failure.upload and self._uploads.is_live(failure.upload):
                self._remember([failure.upload])
            self._write(command.member, failure)
        return {}

    def uploads_lost(self, who: Principal, why: str) -> None:
        """Records the live uploads of a session whose member or worker is gone. Call it before they are ended.

        The size is that of the last checkpoint, since only the worker knew how much it had received. The writer of
        a resumable upload is omitted, because that upload continues elsewhere.
        """
        if self._settings.level < EXPECTED_FILES:
            return
        rows = self._state.db.execute(
            "SELECT id, parent, name, file, (SELECT size FROM partials WHERE upload = u.id AND upload > 0) "
            "FROM uploads u WHERE session = ? AND base >= 0 ORDER BY id",
            (who.session,),
        ).fetchall()
        rows = [row for row in rows if not self._was_recorded(row[0])]
        if not rows:
            return
        self._remember([row[0] for row in rows])
        cause = (UPLOAD_FAILED, "connection lost", f"the session ended before the upload was complete: {why}")
        for _, parent, name, file, size in rows[:MAX_LISTED_UPLOADS]:
            place = self._namespace.place(who.user, *(self._namespace.where(file, parent, name) or (parent, name)))
            self._write(
                who.member,
                FailedOperation(*cause, 1, who.user, who.address, who.session, place.text, place.label, size),
            )
        if unlisted := len(rows[MAX_LISTED_UPLOADS:]):
            self._write(who.member, FailedOperation(*cause, unlisted, who.user, who.address, who.session))

    def _write(self, member: str, failure: FailedOperation) -> None:
        outcome = Failure(failure.reason, clipped(failure.detail, MAX_DETAIL_CHARS), failure.times)
        self._audit.record(
            failure.kind,
            user=failure.user and clipped(failure.user),
            path=failure.path and one_line(failure.path),
            target=failure.label and one_line(failure.label),
            member=member,
            session=failure.session,
            address=failure.address and clipped(failure.address),
            size=failure.size,
            outcome=outcome.text,
        )

    def _was_recorded(self, upload: int) -> bool:
        return bool(self._state.db.execute("DELETE FROM failed_uploads WHERE upload = ?", (upload,)).rowcount)

    def _remember(self, uploads: list[int]) -> None:
        db = self._state.db
        db.executemany("INSERT INTO failed_uploads (upload) VALUES (?)", [(upload,) for upload in uploads])
        db.execute(
            "DELETE FROM failed_uploads WHERE number <= (SELECT max(number) FROM failed_uploads) - ?",
            (MAX_REMEMBERED_UPLOADS,),
        )
