"""Commits the failures that workers report (files/failures.py) to the audit log, at a limited rate (failure_limits.py).

One batch is in progress at a time. It is repeated unchanged until it is committed, also in a new boot epoch, and the
state machine recognizes a batch that it has already applied (core/fs/failures.py).
"""

from __future__ import annotations

import logging
import secrets
from contextlib import suppress

import trio

from raftmft.core.audit.commands import FailedOperation, RecordFailures
from raftmft.core.audit.kinds import (
    DOWNLOAD_FAILED,
    ENDED_BY_SERVER,
    OPERATION_FAILED,
    REASONS,
    UPLOAD_FAILED,
    with_target,
)
from raftmft.core.command import RELEASE_0_7, Path
from raftmft.core.fs.failures import MAX_DETAIL_CHARS, MAX_FAILURES
from raftmft.core.fs.namespace import DIRECTORY
from raftmft.core.fs.opens import CONNECTION_LOST
from raftmft.core.machine.state_machine import Machine
from raftmft.core.names import MAX_PATH_BYTES, path_text
from raftmft.core.outcome import Code
from raftmft.core.rules.batches.starter import AT_ONCE
from raftmft.core.rules.commands import BatchesLack
from raftmft.core.rules.uploads import UPLOAD as UPLOAD_TRIGGER
from raftmft.core.state import Refuse
from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.node.runtime import meters
from raftmft.node.runtime.batches import Batcher
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.tasks import note_run
from raftmft.node.services.failure_limits import MAX_WAITING, Failed, FailureLimiter
from raftmft.node.services.files import own_session
from raftmft.node.workers.workers import Worker
from raftmft.text.display import clipped
from raftmft.wire.worker.failures import DOWNLOAD, MKDIR, UPLOAD, ConfirmFailures, OperationFailed
from raftmft.wire.worker.routing import handles

log = logging.getLogger(__name__)

PAUSE_S = 0.2
"""The pause after a batch, or after a failed attempt. The first failure after a quiet time is committed at once."""
SESSION_END_LIMIT_S = 1.0
"""How long the end of a session waits for its records, so that they precede the logout in the audit log."""
MAX_BATCH_CHARS = 64 << 10
"""A batch ends with the record at which its texts reach this length."""
MAX_SIZE = (1 << 63) - 1
_KINDS = {UPLOAD: UPLOAD_FAILED, DOWNLOAD: DOWNLOAD_FAILED}


class Failures:
    """Records the failed operations of this node's clients while `run` is running."""

    def __init__(self, machine: Machine, epoch: Epoch, member: str) -> None:
        self._machine = machine
        self._epoch = epoch
        self._member = member
        self._limiter = FailureLimiter()
        self._batch: RecordFailures | None = None
        self._committing = trio.Lock()
        self._wake = trio.Event()
        self._is_failing = False
        self._lacking: Batcher[tuple[str, str, int]] = Batcher(
            self._commit_lacking, delay_s=0, most_at_once=AT_ONCE, most_waiting=MAX_WAITING
        )

    @handles
    def _report(self, worker: Worker, report: OperationFailed) -> None:
        user = worker.sessions[own_session(worker, report.session)]
        path = report.path
        if report.reason not in REASONS or sum(map(len, path)) + len(path) > 2 * MAX_PATH_BYTES:
            raise RaftmftError("the worker reported a failure with an unknown reason or an overlong path")
        if report.operation == MKDIR and self._is_directory(user, path):
            return  # clients create a directory to make sure that it exists
        kind = _KINDS.get(report.operation, OPERATION_FAILED)
        meters.FAILURES[kind, report.reason].inc()
        if self._machine.rules.has(UPLOAD_TRIGGER) and self._withholds_markers(user, report):
            self._lacking.add((user, path_text(self._resolved(user, path, follow=True)), self._machine.applied))
        detail = f"{report.operation}: {report.detail}" if kind == OPERATION_FAILED else report.detail
        size = None if report.size is None else min(max(0, report.size), MAX_SIZE)
        self._limiter.add(
            Failed(
                kind,
                report.reason,
                clipped(detail, MAX_DETAIL_CHARS),
                user,
                worker.addresses[report.session],
                report.session,
                self._resolved(user, path, follow=kind != OPERATION_FAILED),
                size,
                min(max(0, report.upload), MAX_SIZE),
            ),
            trio.current_time(),
        )
        self._wake.set()

    def _withholds_markers(self, user: str, report: OperationFailed) -> bool:
        """Returns whether a file is missing that the state machine may not know of (core/rules/missing.py)."""
        machine = self._machine
        lacks_space = report.operation == UPLOAD and report.reason in ("quota", "too large", "no space")
        if machine.settings.level < RELEASE_0_7:
            facts = machine.rules.facts(user=user, path=path_text(self._resolved(user, report.path, follow=True)))
            return lacks_space and bool(machine.batches.collector.awaiting(facts))
        if report.operation == UPLOAD:
            return lacks_space or (not report.upload and report.reason != "exists")
        is_rename = report.operation.startswith(with_target("rename", "")) and report.reason != "not found"
        return is_rename and bool(report.path) and machine.namespace.fresh.is_temporary(report.path[-1])

    @handles
    def _confirm(self, _: Worker, __: ConfirmFailures) -> None:
        """Messages are handled in order, so the reply alone confirms the earlier reports."""

    def save_space(self, is_needed: bool) -> None:
        """Begins or ends recording only the number of failures for each kind and reason."""
        self._limiter.only_counts = is_needed

    async def run(self) -> None:
        """Commits records until cancelled. Call `finish` afterwards for the remaining ones."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._lacking.run)
            await self._commit_records()

    async def _commit_lacking(self, uploads: list[tuple[str, str, int]]) -> None:
        """Reports files that a marker would announce. Their audit records could follow that marker, or have no path."""
        try:
            await self._epoch.value(BatchesLack(tuple(uploads)))
        except RaftmftError:
            await trio.sleep(PAUSE_S)
            raise

    async def _commit_records(self) -> None:
        while True:
            if self._batch is None and not self._limiter.ready:
                with trio.move_on_at(self._limiter.next_due_s):
                    await self._wake.wait()
            self._wake = trio.Event()
            if not self._is_failing:
                self._limiter.release_due(trio.current_time())
            await self._commit()
            note_run()
            await trio.sleep(PAUSE_S)

    async def end_session(self, session: int) -> None:
        """Commits the records of a session that is ending. If that takes too long, `run` commits them later."""
        if self._limiter.end_session(session):
            self._wake.set()
            if not self._is_failing:
                with trio.move_on_after(SESSION_END_LIMIT_S):
                    await self._commit()

    async def finish(self) -> None:
        """Commits all records and counts on a clean shutdown."""
        self._limiter.release_due(float("inf"))
        await self._commit()

    async def _commit(self) -> None:
        """Commits the records that are ready now. After an error or a cancellation, the rest stays ready."""
        async with self._committing:
            left = len(self._limiter.ready)
            while self._batch is not None or left > 0:
                if self._batch is None:
                    self._batch = self._next_batch()
                    left -= len(self._batch.failures)
                try:
                    rejection = (await self._epoch.execute(self._batch)).rejection
                    if rejection is not None and rejection.code in (Code.STALE_EPOCH, Code.STALE_COMMAND):
                        raise RaftmftError(rejection.text)
                except RaftmftError as error:
                    if not self._is_failing:
                        log.warning(
                            "audit records of failed operations cannot be committed yet: %s",
                            error,
                            extra=fields(count=len(self._batch.failures) + len(self._limiter.ready)),
                        )
                    self._is_failing = True
                    return
                if rejection is not None:
                    log.error(
                        "audit records of failed operations were rejected (%s); please report this",
                        rejection.text,
                        extra=fields(count=len(self._batch.failures)),
                    )
                self._batch = None
                self._is_failing = False

    def _next_batch(self) -> RecordFailures:
        ready = self._limiter.ready
        chars = 0
        records: list[FailedOperation] = []
        while ready and len(records) < MAX_FAILURES and chars < MAX_BATCH_CHARS:
            records.append(record := self._record_of(ready.popleft()))
            chars += len(record.detail) + len(record.path or "") + len(record.label or "")
        return RecordFailures(self._member, secrets.token_bytes(16), tuple(records))

    def _record_of(self, failed: Failed) -> FailedOperation:
        path = label = None
        if failed.path is not None and failed.user is not None:
            path = path_text(failed.path)
            if (profile := self._machine.profiles.get(failed.user)) is not None:
                label = profile.view.label(failed.path)
        is_unknown = failed.reason == ENDED_BY_SERVER and self._machine.settings.level < RELEASE_0_7
        return FailedOperation(
            failed.kind,
            CONNECTION_LOST if is_unknown else failed.reason,
            failed.detail,
            failed.times,
            failed.user,
            failed.address,
            failed.session,
            path,
            label,
            failed.size,
            failed.upload,
        )

    def _resolved(self, user: str, path: Path, *, follow: bool) -> Path:
        """Returns the path with its links resolved, as in other records, or as it is if it leads nowhere."""
        with suppress(Refuse):
            return self._machine.namespace.find(user, path, follow=follow).path
        return path

    def _is_directory(self, user: str, path: Path) -> bool:
        with suppress(Refuse):
            return self._machine.namespace.find(user, path).kind == DIRECTORY
        return False
