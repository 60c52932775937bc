"""One attempt at a run: lists the server, takes the files that are ready, and lists it again for those that were not.

An attempt keeps nothing that the next one needs. Whatever it has achieved is in the records, so any member can continue
by listing the server again.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import TypeVar

import trio

from raftmft.core.machine.state_machine import Machine
from raftmft.core.names import text_of
from raftmft.core.pulls.files import FAILED, HELD, REFUSED, SKIPPED, STORED, TAKEN, RemoteFile
from raftmft.core.pulls.jobs import KEEP, REPLACE, SKIP, Job
from raftmft.core.pulls.locations import location_problem
from raftmft.core.pulls.runs import Report, Run
from raftmft.errors import NotApplied, RaftmftError
from raftmft.features.pulls.fetcher import Fetcher, OpenSession, Progress
from raftmft.features.pulls.listing import Listing, list_source, sliced
from raftmft.features.pulls.planning import AWAITS_INSPECTION, EXISTS, Action, Decision, Planner, oldest_first
from raftmft.features.pulls.recorder import LONG_PAUSE_MS, SHORT_PAUSE_MS, Recorder
from raftmft.features.pulls.removal import Removal
from raftmft.logs.lines import fields
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.epoch import Epoch
from raftmft.outbound.remote.base import Changed, FileError, NotFound, RemoteError, Step
from raftmft.text.display import clipped
from raftmft.wire.pull import Offer

log = logging.getLogger(__name__)

MAX_LISTINGS = 3
"""Files that have not stopped changing after this many listings are left to the next run."""
RECONNECT_PAUSES_S = (0.5, 2.0, 10.0)
"""The pauses before an interrupted step is repeated. A transfer that has advanced begins with the first one again."""
MIN_ADVANCE_BYTES = 8 << 20
MAX_BROKEN_FILES = 3
"""The run fails if this many files in a row have broken the connection each time."""
MAX_IDLE_CONNECTION_S = 10.0
"""For a longer wait, the run gives up its connection and its slot."""
MAX_INSPECTION_WAIT_S, INSPECTION_POLL_S = 60.0, 0.1
"""How long a run waits for the verdicts on its files, so that it can remove them from the server."""
_PASSING = frozenset({"quota", "no space", "limit", "conflict", "scan result", "not found", "exists", "error"})
"""The reasons for a failed upload that can pass without a change of the configuration."""
_T = TypeVar("_T")


class UserProblem(RaftmftError):
    """The job's user was removed or disabled, or has expired, or the target leads to another location."""


class Attempt:
    """`report` is valid also after `perform` has failed. `has_unsettled` says that files were still changing."""

    def __init__(self, machine: Machine, epoch: Epoch, job: Job, run: Run, fetcher: Fetcher, open_session: OpenSession,
                 progress: Progress) -> None:
        self._store, self._job, self._settings, self._run = machine.pulls, job, job.settings, run
        self._fetcher, self._open_session, self._progress = fetcher, open_session, progress
        self._profiles = machine.profiles
        self._planner = Planner(machine, job, retries_at_once=bool(run.is_manual))
        self._recorder = Recorder(epoch, machine.pulls, job, run)
        self._removal = Removal(machine.pulls, job, run, self._planner, fetcher, self._recorder, progress)
        self._first_seen_s: dict[bytes, float] = {}
        self._held: list[RemoteFile] = []
        """The files that this attempt has stored, and must remove from the server once they have passed inspection."""
        self._elusive: set[bytes] = set()
        """The keys of the listed files that were gone or different when this attempt tried to read them."""
        self._has_worked = False
        self._broken_files = 0
        self.report, self.has_unsettled = Report(), False

    async def perform(self) -> None:
        """Does the work of the run. Raises RaftmftError."""
        self._check_user()
        for number in range(1, MAX_LISTINGS + 1):
            listing = await self._list()
            if number == 1:
                await self._recorder.reconcile(listing)
            try:
                await self._work_through(listing)
            except RaftmftError:
                with suppress(RaftmftError):
                    await self._removal.record()
                raise
            await self._removal.record()
            if number == MAX_LISTINGS or not (self.has_unsettled or self._held):
                break
            await self._wait(listing)
        if self._settings.after != KEEP and listing.markers:
            if self._has_worked:  # a marker may have got another file meanwhile
                listing = await self._list()
            await self._removal.remove_markers(listing, self.report)

    def _check_user(self) -> None:
        if problem := self._store.user_problem(self._job, now_ms()) or location_problem(self._job, self._profiles):
            raise UserProblem(problem)

    async def _list(self) -> Listing:
        self._progress.begin("listing")
        self._has_worked = False
        return await self._persistently(partial(list_source, self._fetcher, self._settings, self._planner.selection))

    async def _wait(self, listing: Listing) -> None:
        """Waits until the files of a listing can have settled, or until those that await inspection are decided."""
        self._progress.begin("waiting")
        until_s = listing.ended_s + self._settings.stable_for_s if self.has_unsettled else 0.0
        if until_s - trio.current_time() > MAX_IDLE_CONNECTION_S:
            await self._fetcher.log_out()
        await trio.sleep_until(until_s)
        with trio.move_on_after(MAX_INSPECTION_WAIT_S):
            for file in self._held:
                while (record := self._recorder.record_of(file)) is not None and record.state == HELD:
                    await trio.sleep(INSPECTION_POLL_S)
        self._held = []

    async def _work_through(self, listing: Listing) -> None:
        self.report, self.has_unsettled = Report(), False
        for path, reason in listing.problems:
            self.report.add_problem(path, reason)
        decisions = [decision async for key in sliced(listing.files)
                     if (decision := self._planner.decide(listing, key)).action != Action.IGNORE]
        self.report.listed = len(decisions)
        decisions = sorted((one for one in decisions if one.action != Action.DONE), key=oldest_first)
        self._progress.files_left = sum(one.action in (Action.TAKE, Action.REMOVE) for one in decisions)
        async for decision in sliced(decisions):
            if decision.action not in (Action.TAKE, Action.REMOVE):
                self._count(decision)
            elif decision.must_settle and not self._has_settled(decision.file, listing):
                self._leave_unsettled()
            else:
                await self._handle(decision.file)
                self._progress.files_left -= 1

    def _has_settled(self, file: RemoteFile, listing: Listing) -> bool:
        first_seen_s = self._first_seen_s.setdefault(file.key(self._settings.connection), listing.ended_s)
        return listing.began_s >= first_seen_s + self._settings.stable_for_s

    def _leave_unsettled(self) -> None:
        self.has_unsettled = True
        self.report.waiting += 1

    def _count(self, decision: Decision) -> None:
        if decision.action == Action.PROBLEM:
            self.report.add_problem(text_of(decision.file.path), decision.reason)
        self.report.waiting += decision.action == Action.WAIT
        self.report.skipped += decision.action == Action.SKIP

    # --- one file --------------------------------------------------------------------------------
    async def _handle(self, file: RemoteFile) -> None:
        """Takes and removes a file as far as that remains to be done, and counts the result."""
        self._check_user()
        self._has_worked = True
        try:
            await self._persistently(partial(self._take_and_remove, file))
            self._broken_files = 0
        except RemoteError as error:
            self._broken_files += 1
            if error.step != Step.TRANSFER or self._broken_files >= MAX_BROKEN_FILES:
                raise
            if (record := self._recorder.record_of(file)) is not None and record.state == TAKEN:
                await self._removal.give_up(file, f"it has been taken, but was not {self._planner.removal}: {error}")
            else:
                await self._fail(file, str(error), SHORT_PAUSE_MS)
        if (record := self._recorder.record_of(file)) is not None and (
                decision := self._planner.by_record(file, record)) is not None:
            self._count(decision)
            if decision.reason == AWAITS_INSPECTION and self._settings.after != KEEP:
                self._held.append(file)
            if decision.action == Action.PROBLEM:
                log.warning("job %s: %s: %s", self._job.name, clipped(text_of(file.path)), decision.reason,
                            extra=fields(index=self._run.id))

    async def _take_and_remove(self, file: RemoteFile) -> None:
        if (record := self._recorder.record_of(file)) is None or record.state not in STORED:
            await self._take(file)
            record = self._recorder.record_of(file)
        decision = None if record is None else self._planner.by_record(file, record)
        if record is not None and decision is not None and decision.action == Action.REMOVE and (
                not await self._removal.remove(file, record)):
            self._leave_unsettled()

    async def _take(self, file: RemoteFile) -> None:
        """Stores a file, or records why that has failed. Raises RaftmftError, but no FileError."""
        if self._planner.is_skipped(file):
            return await self._recorder.note(file, SKIPPED, EXISTS)
        key, path = file.key(self._settings.connection), self._planner.selection.local_path(file.path)
        offer = Offer(key, b"/".join(path), file.size, self._settings.if_exists == REPLACE, file.encode())
        self._progress.begin("fetching", text_of(file.path), file.size)
        try:
            result, offset = await self._fetcher.fetch(file, offer, self._open_session)
        except (NotFound, Changed) as error:
            if key in self._elusive:  # a later listing has shown it unchanged, so waiting would hide it forever
                return await self._fail(file, f"the server keeps listing the file, but {error}", SHORT_PAUSE_MS)
            self._elusive.add(key)
            return self._leave_unsettled()
        except FileError as error:
            return await self._fail(file, str(error), SHORT_PAUSE_MS)
        if not result.reason:
            if not offset and self._settings.after != KEEP:
                self._removal.was_read(key)
            return None
        self._check_user()
        if result.reason == "unavailable":
            raise NotApplied(result.text)
        if result.reason == "connection lost":
            await self._fetcher.close()
            raise RemoteError(Step.TRANSFER, result.text)
        if result.reason == "exists" and self._settings.if_exists == SKIP:
            await self._recorder.note(file, SKIPPED, EXISTS)
        elif (record := self._recorder.record_of(file)) is None or record.state not in (*STORED, REFUSED):
            await self._fail(file, result.text, SHORT_PAUSE_MS if result.reason in _PASSING else LONG_PAUSE_MS)
        return None

    async def _fail(self, file: RemoteFile, reason: str, max_pause_ms: int) -> None:
        await self._recorder.note(file, FAILED, reason, max_pause_ms)
        self._planner.failed.add(file.key(self._settings.connection))

    async def _persistently(self, step: Callable[[], Awaitable[_T]]) -> _T:
        """Repeats a step that has lost its connection. A server that was never reached is left to the next run."""
        failures, reached = 0, 0
        while True:
            try:
                return await step()
            except RemoteError as error:
                if self._progress.done >= reached + MIN_ADVANCE_BYTES:
                    failures, reached = 0, self._progress.done
                was_connected = error.step in (Step.LIST, Step.TRANSFER)
                is_back_soon = bool(failures) and error.step in (Step.CONNECT, Step.HANDSHAKE)
                if failures == len(RECONNECT_PAUSES_S) or not (was_connected or is_back_soon):
                    raise
                log.info("job %s: connecting again: %s", self._job.name, error, extra=fields(index=self._run.id))
            await trio.sleep(RECONNECT_PAUSES_S[failures])
            failures += 1
