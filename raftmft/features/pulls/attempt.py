"""One attempt at a run: lists the server, takes the files that are ready, and lists it again for those that were not.

An attempt keeps nothing that the next one needs. Whatever it has achieved is in the records, so any member can continue
by listing the server again.
"""

from __future__ import annotations

import logging
import math
import random
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from itertools import takewhile
from posixpath import dirname

import trio

from raftmft.core.machine.state_machine import Machine
from raftmft.core.names import text_of
from raftmft.core.pulls.files import FAILED, HELD, OUTSTANDING, READ, READY, SKIPPED, TAKEN, WAITING, RemoteFile
from raftmft.core.pulls.jobs import KEEP, REPLACE, StoredPullJob
from raftmft.core.pulls.locations import location_problem
from raftmft.core.pulls.records import MAX_FILES
from raftmft.core.pulls.runs import PullRunReport, Run
from raftmft.errors import RaftmftError
from raftmft.features.pulls import subdirectories
from raftmft.features.pulls.calls import Times
from raftmft.features.pulls.directories import Directories, JobIndex
from raftmft.features.pulls.fetcher import Fetcher, OpenSession, PullProgress
from raftmft.features.pulls.listing import PullListing, sliced
from raftmft.features.pulls.moving_times import list_job
from raftmft.features.pulls.planning import (
    AWAITS_INSPECTION,
    KEEPS_CHANGING,
    TOUCHED,
    Action,
    Planner,
    PullDecision,
    oldest_first,
)
from raftmft.features.pulls.recorder import JobEdited, Recorder
from raftmft.features.pulls.removal import Removal
from raftmft.features.pulls.rescue import Rescuer
from raftmft.features.pulls.taking import Taker
from raftmft.logs.lines import fields
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.epoch import Epoch
from raftmft.outbound.remote.base import ConnectionStep, RemoteError
from raftmft.text.display import clipped

log = logging.getLogger(__name__)

MAX_WAITS = 2
"""Files that have not stopped changing after this many waits without progress are left to the next run."""
MAX_EXTRA_LISTINGS = 2
"""Limits the listings that only check whether files have left the server."""
MAX_LISTINGS = 20
RECONNECT_PAUSES_S = (0.5, 2.0, 10.0)
"""The pauses before an interrupted step is repeated. A transfer that has advanced begins with the first one again."""
MIN_ADVANCE_BYTES = 8 << 20
MAX_BROKEN_FILES = 3
"""The run fails if this many files in a row have broken the connection each time."""
MAX_IDLE_CONNECTION_S = 10.0
"""For a longer wait, the run gives up its connection and its slot."""
MAX_INSPECTION_WAIT_S = 60.0
"""How long a run waits for the verdicts on its files, so that it can remove them from the server."""
INSPECTION_POLL_S = 0.1
EDIT_POLL_S = 1.0

# The limits for the kept files without a time that a run reads again, because nothing else would show a rewrite.
MAX_RECHECKED_FILES = 20
MAX_RECHECKED_BYTES = 64 << 20

MAX_WASTED_FILES = 2
"""After this many downloads that were not stored, a listing checks whether they have used up the files."""
LOSING = (
    "files were lost when they were downloaded, so the job opens no others; fix the cause that raftmft job files "
    "shows, and then run raftmft job acknowledge"
)
"""It is part of the stored format, and cannot be reworded."""
MAX_RESCUED_FILES = 10
MAX_RESCUED_BYTES = 1 << 30
AFTER_RESCUED = "it waits for a rescued earlier version, which would replace it; see raftmft inspection list"
AWAITS_DATA = "it is a marker for a rule, and a file before it has not been stored"
RESCUING = (
    "the job has rescued as much as it may, so it opens no other files; fix the cause that raftmft inspection "
    "list shows and run the job, or delete the files with raftmft inspection drop"
)


class UserProblem(RaftmftError):
    """The job's user was removed or disabled, or has expired, or the target leads to another location."""


class KeepsLosing(RaftmftError):
    """The server hands out files only once, and each further download would probably lose one."""


class Attempt:
    """`report` is valid also after `perform` has failed. `has_unsettled` says that files were still changing."""

    def __init__(
        self,
        machine: Machine,
        epoch: Epoch,
        job: StoredPullJob,
        run: Run,
        fetcher: Fetcher,
        open_session: OpenSession,
        session: Callable[[], int],
        progress: PullProgress,
        rescuer: Rescuer,
        index: JobIndex,
    ) -> None:
        self._store = machine.pulls
        self._job = job
        self._settings = job.settings
        self._run = run
        self._fetcher = fetcher
        self._progress = progress
        self._profiles = machine.profiles
        self._directories = Directories(machine, index, job, fetcher)
        self._planner = Planner(machine, job, self._directories, retries_at_once=bool(run.is_manual))
        self._recorder = Recorder(epoch, machine.pulls, job, run)
        self._removal = Removal(machine.pulls, job, run, self._planner, fetcher, self._recorder, progress)
        self._taker = Taker(
            job,
            self._planner,
            fetcher,
            self._recorder,
            self._removal,
            open_session,
            progress,
            self._check_user,
            rescuer,
            session,
        )
        self._rescuer = rescuer
        self._first_seen_s: dict[tuple[bytes, int], float] = {}
        self._held: list[RemoteFile] = []
        """The files that this attempt has stored, and must remove from the server once they have passed inspection."""
        self._has_worked = self._has_moving_times = self._has_checked_waste = False
        self._broken_files = 0
        self.report = PullRunReport()
        self.has_unsettled = False

    async def perform(self) -> None:
        """Does the work of the run. Raises RaftmftError or JobEdited."""
        self._check_user()
        for record in self._store.rescued(self._job).values():
            if not self._planner.is_pausing(record):
                self._progress.begin("fetching", text_of(record.path), record.size)
                await self._rescuer.deliver(record)
        if self._job.error == LOSING and not self._run.is_manual and self._store.lost_files(self._job.id):
            raise KeepsLosing(LOSING)
        waits = extra_listings = 0
        for number in range(1, MAX_LISTINGS + 1):
            listing = await self._list()
            removed = self._removal.count
            try:
                await self._work_through(listing, rechecks=number == 1)
            except RaftmftError, JobEdited:
                with suppress(RaftmftError):
                    await self._removal.record()
                raise
            await self._removal.record()
            if (listing.unlisted or listing.is_cut or listing.hides_file) and self._removal.count > removed:
                waits = extra_listings = 0  # the next listing shows further files
            elif extra_listings < MAX_EXTRA_LISTINGS and (self._taker.may_have_lost or self._removal.vanished):
                extra_listings += 1
            elif waits < MAX_WAITS and (self.has_unsettled or self._held):
                waits += 1
                await self._wait(listing)
            else:
                break
        if self._settings.after != KEEP and listing.markers:
            if self._has_worked:  # a marker may have got another file meanwhile
                listing = await self._list()
            await self._removal.remove_markers(listing, self.report)
        self._recorder.check_settings()

    def _check_user(self) -> None:
        if problem := self._store.user_problem(self._job, now_ms()) or location_problem(self._job, self._profiles):
            raise UserProblem(problem)

    async def _list(self) -> PullListing:
        self._recorder.check_settings()
        self._progress.begin("listing")
        self._has_worked = self._taker.may_have_lost = False
        selection = await self._persistently(self._directories.selection)
        listing = await self._persistently(
            partial(list_job, self._fetcher, self._store, self._job, selection, is_suspected=self._has_moving_times)
        )
        self._has_moving_times |= bool(listing.moving)
        return listing

    async def _wait(self, listing: PullListing) -> None:
        """Waits until the files of a listing can have settled, or until those that await inspection are decided."""
        self._progress.begin("waiting")
        until_s = listing.ended_s + self._settings.stable_for_s if self.has_unsettled else 0.0
        if until_s - trio.current_time() > MAX_IDLE_CONNECTION_S:
            await self._fetcher.log_out()
        with trio.move_on_at(until_s):
            while True:
                await trio.sleep(EDIT_POLL_S)
                self._recorder.check_settings()
        with trio.move_on_after(MAX_INSPECTION_WAIT_S):
            for file in self._held:
                while (record := self._recorder.record_of(file)) is not None and record.state == HELD:
                    await trio.sleep(INSPECTION_POLL_S)
        self._held = []

    async def _work_through(self, listing: PullListing, *, rechecks: bool) -> None:
        self.report = PullRunReport(unchanged=self.report.unchanged, lost=self.report.lost)
        self.has_unsettled = False
        for path, reason in listing.problems:
            self.report.add_problem(path, reason)
        await self._removal.record_vanished(listing)
        survey = await self._persistently(partial(self._planner.survey, listing))
        await self._recorder.recognize(
            [
                (record, self._planner.with_marker(listing, key))
                async for key, record in sliced(survey.respelled.items())
            ]
        )
        self._taker.unchanged += len(survey.respelled)
        self.report.unchanged = self._taker.unchanged
        self.report.warnings = await subdirectories.of_listing(
            self._job.name, self._settings, listing, self._directories
        )
        for record in survey.held:
            if problem := self._planner.inspection_problem(record):
                self.report.add_problem(text_of(record.path), problem)
        decisions = [
            decision
            async for key in sliced(listing.files)
            if (decision := self._planner.decide(listing, key)).action != Action.IGNORE
        ]
        self.report.listed = len(decisions)
        self.report.ignored = len(listing.files) - len(decisions) + len(listing.ignored)
        done = [one.file for one in decisions if one.action == Action.DONE]
        touched = [one for one in decisions if one.reason == TOUCHED]
        decisions = sorted((one for one in decisions if one.action != Action.DONE), key=oldest_first)
        markers = {
            one.file
            async for one in sliced(decisions)
            if one.action == Action.TAKE and self._planner.is_rule_marker(one.file)
        }
        decisions.sort(key=lambda one: (one.file.mtime or 0, one.file in markers))
        ready: list[PullDecision] = []
        others: list[PullDecision] = []
        async for decision in sliced(decisions):
            is_unsettled = decision.must_settle and not self._has_settled(decision.file, listing)
            is_ready = decision.action in (Action.TAKE, Action.REMOVE) and not is_unsettled
            (ready if is_ready else others).append(decision)

        # Observing comes first, so that a new version of a waiting file takes over its time.
        await self._record_ready(ready[:MAX_FILES])
        await self._record_waiting([*others, *ready[MAX_FILES:]])
        await self._recorder.recognize([(one.renews, one.file) for one in others if one.renews is not None])
        await self._recorder.reconcile(listing, survey)
        lost = {record.key for records in survey.lost.values() for record in records}
        self.report.lost += len(lost)
        if ready and len(lost & self._taker.wasted) >= MAX_WASTED_FILES:
            raise KeepsLosing(LOSING)

        gaps: dict[bytes, int] = {}
        async for decision in sliced(others):
            if markers and decision.action != Action.SKIP:
                self._note_gap(gaps, decision.file)
            if decision.must_settle:
                self._leave_unsettled(decision.file)
            else:
                self._count(decision)
        self._taker.begin_listing()
        for position, decision in enumerate(ready):
            self._progress.files_left = len(ready) - position
            if position and not position % MAX_FILES:
                await self._record_ready(ready[position : position + MAX_FILES])
            if len(self._taker.wasted) >= MAX_WASTED_FILES and not self._has_checked_waste:
                self._has_checked_waste = True
                await self._removal.record()
                return await self._work_through(await self._list(), rechecks=rechecks)
            if (file := decision.file) in markers and gaps.get(dirname(file.path), math.inf) <= (file.mtime or 0):
                self._count(self._planner.unless_overdue(PullDecision(file, Action.WAIT, AWAITS_DATA)))
                continue
            self._recorder.check_settings()
            self._check_user()
            self._has_worked = True
            end = position if self._store.rescued(self._job) else position - position % MAX_FILES + MAX_FILES
            upcoming = takewhile(lambda one: one.file not in markers, ready[position:end])
            is_followed = self._settings.after == KEEP and position + 1 < len(ready)  # otherwise a removal comes first
            self._fetcher.next_path = ready[position + 1].file.path if is_followed else b""
            if await self._taker.advance(file, upcoming):
                self._count_result(file)
            else:
                await self._handle(decision, listing)
            if markers:
                self._note_gap(gaps, file)
        self._progress.files_left = 0
        async for decision in sliced(touched):
            if decision.must_settle and not self._has_settled(decision.file, listing):
                self._leave_unsettled(decision.file)
            elif taken := self._recorder.record_of(decision.file):
                self.has_unsettled |= await self._persistently(partial(self._taker.is_rewritten, decision.file, taken))
        if rechecks:
            await self._recheck([file for file in done if not file.has_time and not file.etag])

    def _note_gap(self, gaps: dict[bytes, int], file: RemoteFile) -> None:
        """Keeps, for each directory, the time of the oldest file that has yet to be stored."""
        if self._recorder.state_of(file) not in (*READ, SKIPPED):
            directory = dirname(file.path)
            time = file.mtime or 0
            gaps[directory] = min(time, gaps.get(directory, time))

    async def _record_ready(self, decisions: list[PullDecision]) -> None:
        """Records the next files before any of them is opened."""
        files = [one.file for one in decisions if self._recorder.state_of(one.file) not in (*READ, READY, FAILED)]
        await self._recorder.observe(READY, files)
        self._taker.unopened.update(file.key(self._settings.connection) for file in files)

    async def _record_waiting(self, decisions: list[PullDecision]) -> None:
        await self._recorder.observe(
            WAITING,
            [
                one.file
                async for one in sliced(decisions)
                if one.action != Action.SKIP and self._recorder.state_of(one.file) not in (*READ, *OUTSTANDING)
            ],
        )

    def _has_settled(self, file: RemoteFile, listing: PullListing) -> bool:
        """The file's time may have been dropped since the first listing."""
        connection = self._settings.connection
        self._first_seen_s.setdefault((file._replace(mtime=None).key(connection), file.ctime_ns), listing.ended_s)
        first_seen_s = self._first_seen_s.setdefault((file.key(connection), file.ctime_ns), listing.ended_s)
        return listing.began_s >= first_seen_s + self._settings.stable_for_s

    def _leave_unsettled(self, file: RemoteFile) -> None:
        self.has_unsettled = True
        self._count(self._planner.unless_overdue(PullDecision(file, Action.WAIT, KEEPS_CHANGING)))

    def _count(self, decision: PullDecision) -> None:
        if decision.action == Action.PROBLEM:
            self.report.add_problem(text_of(decision.file.path), decision.reason)
        self.report.waiting += decision.action == Action.WAIT
        self.report.skipped += decision.action == Action.SKIP

    async def _recheck(self, files: list[RemoteFile]) -> None:
        """Compares some kept files with their digests: those that were taken last, and others at random."""
        found = [(record, file) async for file in sliced(files) if (record := self._recorder.record_of(file))]
        found.sort(key=lambda pair: pair[0].number, reverse=True)
        latest = found[: MAX_RECHECKED_FILES // 2]
        older = found[MAX_RECHECKED_FILES // 2 :]
        budget_bytes = MAX_RECHECKED_BYTES
        for record, file in latest + random.sample(older, min(len(older), MAX_RECHECKED_FILES // 2)):
            if record.size <= budget_bytes:
                budget_bytes -= record.size
                self.has_unsettled |= await self._persistently(partial(self._taker.is_rewritten, file, record))

    # --- one file --------------------------------------------------------------------------------
    async def _handle(self, planned: PullDecision, listing: PullListing) -> None:
        """Takes and removes a file as far as that remains to be done, and counts the result."""
        rescued = self._store.rescued(self._job).values() if planned.action == Action.TAKE else ()
        if len(rescued) >= MAX_RESCUED_FILES or sum(record.size for record in rescued) >= MAX_RESCUED_BYTES:
            raise KeepsLosing(RESCUING)
        if self._settings.if_exists == REPLACE and any(record.path == planned.file.path for record in rescued):
            return self._count(PullDecision(planned.file, Action.PROBLEM, AFTER_RESCUED))
        file = planned.file
        times = Times.REAL
        if file.key(self._settings.connection) in listing.moving:
            times = Times.UNPROVEN if planned.must_settle else Times.MEANINGLESS
        try:
            if not await self._persistently(partial(self._taker.take_and_remove, file, times)):
                self._leave_unsettled(file)
            self._broken_files = 0
        except RemoteError as error:
            self._broken_files += 1
            if error.step != ConnectionStep.TRANSFER or self._broken_files >= MAX_BROKEN_FILES:
                raise
            if self._recorder.state_of(file) == TAKEN:
                await self._removal.give_up(file, f"it has been taken, but was not {self._planner.removal}: {error}")
            else:
                await self._taker.fail(file, str(error))
        self.report.unchanged = self._taker.unchanged
        self._count_result(file)

    def _count_result(self, file: RemoteFile) -> None:
        if (record := self._recorder.record_of(file)) is not None and (
            decision := self._planner.by_record(file, record)
        ) is not None:
            self._count(decision)
            if decision.reason == AWAITS_INSPECTION and self._settings.after != KEEP:
                self._held.append(file)
            if decision.action == Action.PROBLEM:
                log.warning(
                    "job %s: %s: %s",
                    self._job.name,
                    clipped(text_of(file.path)),
                    decision.reason,
                    extra=fields(index=self._run.id),
                )

    async def _persistently[T](self, step: Callable[[], Awaitable[T]]) -> T:
        """Repeats a step that has lost its connection. A server that was never reached is left to the next run."""
        failures = 0
        reached = 0
        while True:
            try:
                return await step()
            except RemoteError as error:
                if self._progress.done >= reached + MIN_ADVANCE_BYTES:
                    failures = 0
                    reached = self._progress.done
                was_connected = error.step in (ConnectionStep.LIST, ConnectionStep.TRANSFER)
                is_back_soon = bool(failures) and error.step in (ConnectionStep.CONNECT, ConnectionStep.HANDSHAKE)
                if failures == len(RECONNECT_PAUSES_S) or not (was_connected or is_back_soon):
                    raise
                log.info("job %s: connecting again: %s", self._job.name, error, extra=fields(index=self._run.id))
            await trio.sleep(RECONNECT_PAUSES_S[failures])
            failures += 1
