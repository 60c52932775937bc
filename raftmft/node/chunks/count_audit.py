"""Audits the reference counts against a new scan of the state. It deletes nothing (node/DESIGN.md).

A *disagreement* is a bucket of chunk ids whose counts are wrong. After one, the counts are not used until an
administrator rebuilds them, because the cause may be a bug. A file that fails its own checksums outside an audit is
rebuilt automatically instead. That counts as one disagreement until an audit of the new file has passed.
"""

from __future__ import annotations

import logging
import sqlite3
from collections.abc import Callable
from contextlib import suppress
from dataclasses import asdict, astuple, replace
from pathlib import Path

import trio

from raftmft.cluster.certificates import write_file
from raftmft.core.fs.reference_log import LogGap
from raftmft.core.machine.database import discard
from raftmft.core.sqlite_errors import describe
from raftmft.errors import RaftmftError
from raftmft.immutable import immutable
from raftmft.logs.lines import fields
from raftmft.node.chunks.reference_counts import CountsUnavailable, ReferenceCounts, in_thread
from raftmft.node.chunks.tally import PARTS, Tally
from raftmft.node.host import jsonfile
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.tasks import note_run
from raftmft.text.display import counted

log = logging.getLogger(__name__)

KIND = "gc audit"
FORMAT = 1
LOOK_EVERY_S = 3600.0
AGAIN_S = 20.0
"""The pause after a failed attempt starts at twice this, and doubles up to LOOK_EVERY_S."""
DAY_MS = 86_400_000
PARTS_PER_STEP = 8


@immutable
class CountAuditReport:
    """The content of `gc.json`. `is_wanted` means that an audit has begun, so a restart continues it."""

    audited_ms: int = 0
    cancelled_ms: int = 0
    disagreements: int = 0
    problem: str = ""
    is_distrusted: bool = False
    is_wanted: bool = False


class CountAudit:
    """Runs an audit every `days()` days and on request. `publish(problem)` shares the result with other members."""

    def __init__(
        self,
        counts: ReferenceCounts,
        report_path: Path,
        recount_path: Path,
        days: Callable[[], int],
        publish: Callable[[str], None],
    ) -> None:
        self._counts = counts
        self._days = days
        self._publish = publish
        self._report_path = report_path
        self._recount_path = str(recount_path)
        self._wake = trio.Event()
        self._scope = trio.CancelScope()
        self._saving = trio.Lock()
        self.counted = 0
        """The number of references that the audit in progress has counted."""
        self.last_error = ""
        """Why the audit in progress is waiting, or ""."""
        self.report = self._saved = _read(report_path)
        self._set(self.report)
        counts.on_damage = self._damaged

    async def run(self) -> None:
        """Runs until cancelled."""
        backoff_s = AGAIN_S
        while True:
            self._wake = trio.Event()
            if self._is_due():
                self._set(replace(self.report, is_wanted=True))
            await self._save()
            if self.report.is_wanted:
                await self._attempt()
                await self._save()
            if self.report.is_wanted:
                backoff_s = min(2 * backoff_s, LOOK_EVERY_S)
                pause_s = backoff_s
            else:
                backoff_s = AGAIN_S
                pause_s = LOOK_EVERY_S
            with trio.move_on_after(pause_s):
                await self._wake.wait()
            if not self.report.is_wanted:
                await self._discard_recount()
            note_run()

    async def begin(self) -> None:
        """Starts an audit unless one is in progress or the counts are not in use."""
        if not self._counts.obstacle:
            self.last_error = ""
            await self._request(replace(self.report, is_wanted=True))

    async def cancel(self) -> None:
        """Abandons the audit in progress. The next one is due a whole period later."""
        if self.report.is_wanted:
            self._scope.cancel()
            await self._request(replace(self.report, is_wanted=False, cancelled_ms=now_ms()))

    async def rebuild(self) -> None:
        """Discards the counts and their disagreements. Raises RaftmftError."""
        await self.cancel()
        try:
            await self._counts.rebuild()
        except OSError as error:
            raise RaftmftError(f"cannot delete {self._counts.path} ({error.strerror}); check the disk") from None
        await self._request(CountAuditReport(audited_ms=self.report.audited_ms))

    def _is_due(self) -> bool:
        if not self._counts.is_active or not (days := self._days()):
            return False
        last_ms = max(self.report.audited_ms, self.report.cancelled_ms, self._counts.created_ms)
        return abs(now_ms() - last_ms) >= days * DAY_MS  # the clock may have been set back

    async def _attempt(self) -> None:
        self.last_error = ""
        try:
            with trio.CancelScope() as self._scope:
                self._finish(await self._audit())
        except sqlite3.Error as error:
            self.last_error = describe(error, self._recount_path, if_damaged="the audit starts again")
        except LogGap:
            self.last_error = "the audit has fallen behind the state, and starts again"
        except RaftmftError as error:
            self.last_error = str(error)
            log.warning("the audit of the reference counts is postponed: %s", error)
            return
        if self.last_error:
            log.warning("%s", self.last_error)
        await self._discard_recount()

    async def _audit(self) -> int:
        """Returns the number of disagreements."""
        counts = self._counts
        await counts.catch_up()
        recount = await in_thread(Tally, self._recount_path, counts.head())
        try:
            wrong = await self._compare(recount)
        finally:
            with trio.CancelScope(shield=True):
                await in_thread(recount.close)
        if wrong:
            return wrong
        for start in range(0, len(PARTS), PARTS_PER_STEP):
            async with counts.current() as file:
                wrong += await in_thread(file.wrong_buckets, PARTS[start : start + PARTS_PER_STEP], rests=True)
        if not wrong:
            async with counts.current() as file:
                await in_thread(file.walked, b"")  # makes the sweep examine all local copies again
        return wrong

    async def _compare(self, recount: Tally) -> int:
        """Completes the recount, and counts the buckets in which it differs from the counts at the same log row."""
        counts = self._counts
        until = counts.head()
        recount.require_before(until)
        while True:
            until = counts.target(recount, until)
            if await counts.advance(recount, until, rests=True):
                break
            self.counted = recount.progress.staged
            if obstacle := counts.obstacle:
                raise CountsUnavailable(obstacle)
        async with counts.current() as file:
            until = file.progress.cursor
            sums = await in_thread(file.bucket_sums)
        while not await counts.advance(recount, until, rests=False):
            pass
        recount.require_before(until)
        return await in_thread(recount.differences, sums)

    def _finish(self, disagreements: int) -> None:
        problem = ""
        if disagreements:
            problem = (
                f"the reference counts are wrong in {counted(disagreements, 'range')} of chunks, and are no "
                "longer used; run raftmft file list --damaged, then raftmft gc rebuild"
            )
            log.error("%s", problem, extra=fields(count=disagreements))
        else:
            log.info("the audit has confirmed the reference counts")
        self._set(
            CountAuditReport(now_ms(), disagreements=disagreements, problem=problem, is_distrusted=bool(disagreements))
        )
        self._counts.on_work()

    def _damaged(self, problem: str) -> None:
        self._set(replace(self.report, disagreements=self.report.disagreements + 1, problem=problem, is_wanted=True))
        self._wake.set()

    async def _request(self, report: CountAuditReport) -> None:
        self._set(report)
        self._wake.set()
        await self._save()

    def _set(self, report: CountAuditReport) -> None:
        self.report = report
        self._counts.is_distrusted = report.is_distrusted
        self._publish(report.problem)

    async def _save(self) -> None:
        async with self._saving:
            if (report := self.report) == self._saved:
                return
            try:
                await trio.to_thread.run_sync(
                    write_file, self._report_path, jsonfile.render(KIND, FORMAT, asdict(report))
                )
                self._saved = report
            except (OSError, RaftmftError) as error:
                log.error("cannot record the audit of the reference counts: %s", error)
                if report.is_distrusted:  # a restart would use the wrong counts again
                    with suppress(OSError):
                        await self._counts.rebuild()

    async def _discard_recount(self) -> None:
        self.counted = 0
        with suppress(OSError):  # the next audit continues or reports it
            await trio.to_thread.run_sync(discard, self._recount_path)


def _read(path: Path) -> CountAuditReport:
    """Reads the report. An unreadable one may have recorded a disagreement, so it is treated as one."""
    with suppress(OSError, RaftmftError, TypeError, ValueError):
        report = CountAuditReport(**jsonfile.read(path, KIND, FORMAT)) if path.exists() else CountAuditReport()
        if _field_types(report) == _field_types(CountAuditReport()):
            return report
    problem = f"{path} cannot be read, so the reference counts are not used; run raftmft gc rebuild"
    log.error("%s", problem, extra=fields(file=str(path)))
    return CountAuditReport(disagreements=1, problem=problem, is_distrusted=True)


def _field_types(report: CountAuditReport) -> list[type]:
    return [type(value) for value in astuple(report)]
