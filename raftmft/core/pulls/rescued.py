"""Rescued files: content that a job has read but could not store, and that may exist nowhere else. Requires level 14.

A rescued file is a pending file (inspection/pending.py) without a user or a directory, named "JOB/ID/PATH". Its record
is `held`. It enters a tree only as an ordinary upload of its job, so it evades no policy.
"""

from __future__ import annotations

from typing import Any

from raftmft.core.command import Handlers
from raftmft.core.fs.uploads import Uploads
from raftmft.core.inspection.pending import PendingFiles
from raftmft.core.names import text_of
from raftmft.core.outcome import Code
from raftmft.core.pulls.commands import PullRescue
from raftmft.core.pulls.files import HELD, READ
from raftmft.core.pulls.jobs import below
from raftmft.core.pulls.records import FileRecords, decoded
from raftmft.core.pulls.runs import MAX_LINE_CHARS
from raftmft.core.pulls.store import PullStore
from raftmft.core.state import Refuse
from raftmft.core.wiring import Context
from raftmft.text.display import clipped


class Rescues:
    """Applies PullRescue."""

    def __init__(
        self, context: Context, uploads: Uploads, pending: PendingFiles, store: PullStore, records: FileRecords
    ) -> None:
        self._state = context.state
        self._audit = context.audit
        self._uploads = uploads
        self._pending = pending
        self._store = store
        self._records = records
        self.handlers: Handlers = {PullRescue: self._rescue}

    def _rescue(self, command: PullRescue) -> dict[str, Any]:
        job, run = self._store.current(command.run, command.attempt)
        self._uploads.check_content(command.content, command.placement)
        file = decoded(command.file)
        reason = clipped(command.reason, MAX_LINE_CHARS)
        number = self._state.index
        if not (names := below(job.settings.source_path, file.path)):
            raise Refuse(Code.INVALID, "the file is not in the job's directory")
        record = self._store.file(job.id, key := file.key(job.settings.connection))
        if record is not None and record.state in READ:  # an entry whose outcome was unknown has been applied
            return {}
        self._records.abandon(job, [key], "the file was rescued")
        self._pending.add_rescued(
            b"/".join((job.name.encode(), b"%d" % number, *names)),
            job.settings.user,
            run.member,
            command.content,
            command.digest,
            reason,
        )
        self._records.put(job, file, HELD, detail=reason, digest=command.digest, size=command.content.size)
        self._audit.admin(
            f"job run {job.name}: run {run.id} rescued {clipped(text_of(file.path), MAX_LINE_CHARS)} as "
            f"pending file {number}: {reason}",
            member=run.member,
        )
        return {}
