"""Performs the runs that the replicated state assigns to this member, and answers the admin API about jobs."""

from __future__ import annotations

import logging
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Any

import trio

from raftmft.core.connections.commands import ConnectionSet
from raftmft.core.outcome import Code
from raftmft.core.pulls import commands
from raftmft.core.pulls.commands import PullAssign, PullBegin, PullEnd, PullLogin
from raftmft.core.pulls.jobs import KEEP, StoredPullJob
from raftmft.core.pulls.locations import location_problem
from raftmft.core.pulls.registry import MAX_ATTEMPTS
from raftmft.core.pulls.runs import Run
from raftmft.core.renaming.commands import UserRename
from raftmft.core.rules.destinations.commands import DestinationReport
from raftmft.core.rules.destinations.health import KEEP_MEMBER_MS, KEY_REFUSED, REACHED
from raftmft.core.rules.destinations.names import ActionTarget
from raftmft.core.state import Refuse
from raftmft.errors import NotApplied, RaftmftError
from raftmft.features.base import Node
from raftmft.features.connections import reachability
from raftmft.features.connections.endpoints import endpoint_of, refusal
from raftmft.features.connections.feature import ConnectionsFeature
from raftmft.features.pulls.attempt import Attempt, KeepsLosing, UserProblem
from raftmft.features.pulls.directories import Directories, JobIndex
from raftmft.features.pulls.fetcher import Fetcher, PullProgress
from raftmft.features.pulls.idle import IdleProcesses
from raftmft.features.pulls.listing import PullListing
from raftmft.features.pulls.moving_times import list_job
from raftmft.features.pulls.recorder import JobEdited
from raftmft.features.pulls.rescue import Rescuer
from raftmft.features.pulls.scheduler import PullScheduler
from raftmft.logs.lines import fields
from raftmft.node.auth.directory.revocations import revoked_among
from raftmft.node.egress import credential_programs
from raftmft.node.egress.answers import sanitized
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.errors import Rejected
from raftmft.node.runtime.jobs import Assignment, JobKind, JobRunner
from raftmft.node.runtime.tasks import Task
from raftmft.node.services.dispatch import register_session
from raftmft.outbound.remote.base import ConnectionStep, LoginRefused, RemoteError
from raftmft.wire.worker.handover import NewPull

log = logging.getLogger(__name__)

MAX_PROCESSES = 8
"""Limits the runs that talk to servers at the same time on this member. The others wait."""
MAX_DRY_RUNS = 2
"""The same limit for dry runs."""
MAX_ATTEMPT_S = 86_400.0
MAX_DRY_RUN_S = 120.0
MAX_INTERRUPTIONS = 10
MAX_LOGOUT_S = 5.0
LOGOUT_POLL_S = 0.01
_LASTING = (ConnectionStep.VERIFY, ConnectionStep.LOGIN)
"""Failures at these steps need an administrator, and repeating a wrong password could lock the account."""
_COMMANDS = (
    commands.PullBegin,
    commands.PullAssign,
    commands.PullEnd,
    commands.PullCancel,
    commands.PullJobSet,
    commands.PullJobRemove,
    commands.PullForget,
    ConnectionSet,
    UserRename,
)


class PullService:
    """This member's part in pull jobs."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._machine = node.state.machine
        self._scheduler = PullScheduler(self._machine, node.epoch, node.driver, node.view)
        self._slots = trio.Semaphore(MAX_PROCESSES)
        self._dry_run_slots = trio.Semaphore(MAX_DRY_RUNS)
        self._idle = IdleProcesses()
        self._mounts = node.features.get(ConnectionsFeature).mounts
        self._index = JobIndex(self._machine)
        self._runs = JobRunner(
            JobKind(
                name="pull",
                noun="run",
                commands=_COMMANDS,
                new_progress=PullProgress,
                begin=self._begin,
                assignments=lambda: map(Assignment._make, self._machine.pulls.assignments()),
                reassign=lambda one: PullAssign(one.job, one.attempt, self._scheduler.choose_member()),
                fail=lambda one, error: PullEnd(one.job, one.attempt, error),
                max_interruptions=MAX_INTERRUPTIONS,
                leaves_draining_members=True,
            ),
            node,
        )

    def tasks(self) -> list[Task]:
        """Returns the background tasks."""
        return [*self._runs.tasks(), *self._scheduler.tasks(), Task("pull-idle-processes", self._idle.run)]

    # --- for the admin API -----------------------------------------------------------------------
    async def start(self, name: str, actor: str) -> int:
        """Starts a run of a job now, and returns its id. Raises RaftmftError."""
        if (job := self._machine.pulls.job(name)) is not None:
            self._refuse_if_paused(job)
        begin = PullBegin(name, self._scheduler.choose_member(job), actor=actor)
        return int((await self._node.epoch.value(begin))["run"])

    async def progress_of(self, run: Run) -> dict[str, Any] | None:
        """Returns the fields of an unfinished run's PullProgress, or None if its member does not report any."""
        return await self._runs.progress_of(run.member, run.id, run.attempt)

    async def listing(self, job: StoredPullJob) -> PullListing:
        """Lists the job's remote files from this member, outside any run. Raises RaftmftError."""
        async with self.listed(job) as (listing, _):
            return listing

    @asynccontextmanager
    async def listed(self, job: StoredPullJob) -> AsyncIterator[tuple[PullListing, Directories]]:
        """Like `listing`, and stays connected during the block."""
        self._refuse_if_paused(job)
        if problem := (
            refusal(self._machine, self._node.settings)
            or self._machine.pulls.user_problem(job, now_ms())
            or location_problem(job, self._machine.profiles)
        ):
            raise RaftmftError(problem)
        fetcher = self._fetcher(job, self._dry_run_slots, PullProgress())
        directories = Directories(self._machine, self._index, job, fetcher)
        try:
            with trio.move_on_after(MAX_DRY_RUN_S):
                yield await list_job(fetcher, self._machine.pulls, job, await directories.selection()), directories
                await fetcher.log_out()
                return
        finally:
            await fetcher.close()
        raise RaftmftError(
            f"the server was not listed within {MAX_DRY_RUN_S:g} s; check it with raftmft connection "
            f"test {job.settings.connection}"
        )

    def _refuse_if_paused(self, job: StoredPullJob) -> None:
        if self._machine.events.destinations.of_connection(name := job.settings.connection).is_paused(now_ms()):
            raise Rejected(Code.CONFLICT, f"the connection {name} is paused; run raftmft connection resume {name}")

    def _fetcher(self, job: StoredPullJob, slots: trio.Semaphore, progress: PullProgress) -> Fetcher:
        endpoint = partial(endpoint_of, job.settings.connection, self._machine, self._node.vault, self._node.settings)
        return Fetcher(
            endpoint,
            slots,
            progress,
            self._idle,
            credential_programs.answers(self._machine, self._node.settings),
            str(self._node.data_dir.path),
        )

    def _begin(self, one: Assignment, progress: PullProgress) -> _AssignedRun | None:
        try:
            job, run = self._machine.pulls.current(one.job, one.attempt)
        except Refuse:
            return None
        return _AssignedRun(
            self._node,
            job,
            run,
            progress,
            partial(self._fetcher, job, self._slots, progress),
            self._mounts.substitute,
            self._index,
        )


class _AssignedRun:
    """A run on this member, with its session. It begins a new Attempt after each outage or edit."""

    def __init__(
        self,
        node: Node,
        job: StoredPullJob,
        run: Run,
        progress: PullProgress,
        new_fetcher: Callable[[], Fetcher],
        substitute: Callable[[str, bool], Awaitable[str]],
        index: JobIndex,
    ) -> None:
        self._node = node
        self._machine = node.state.machine
        self._job = job
        self._run = run
        self._progress = progress
        self._new_fetcher = new_fetcher
        self._substitute = substitute
        self._index = index
        self._session = 0
        self._has_failures = node.failover.has_failures(reachability.service_of(job.settings.connection))

    async def perform(self) -> None:
        with trio.move_on_after(MAX_ATTEMPT_S):
            while not await self._attempt_once():
                await trio.lowlevel.checkpoint()  # the edit may have ended this attempt
                self._job = self._machine.pulls.job_by_id(self._job.id) or self._job
            return
        raise RaftmftError(f"the run was stopped after {MAX_ATTEMPT_S / 3600:g} hours; the next one continues it")

    async def _attempt_once(self) -> bool:
        """Returns False if the job was edited."""
        fetcher = self._new_fetcher()
        is_done = False
        rescuer = Rescuer(
            self._machine, self._node.epoch, self._node.contents, self._job, self._run, self._open_session
        )
        self._attempt = Attempt(
            self._machine,
            self._node.epoch,
            self._job,
            self._run,
            fetcher,
            self._open_session,
            lambda: self._session,
            self._progress,
            rescuer,
            self._index,
        )
        if member := await self._substitute(self._job.settings.connection, self._job.settings.after != KEEP):
            await self._node.epoch.value(PullAssign(self._run.id, self._run.attempt, member))
            return True  # the end of an attempt that is no longer assigned is not committed
        try:
            with suppress(JobEdited):
                await self._attempt.perform()
                is_done = True
            await fetcher.log_out()
        finally:
            await fetcher.close()
        if not is_done:
            await self._await_logout()
        return is_done

    async def conclude(self, error: Exception | None) -> PullEnd | PullAssign:
        await self._await_logout()
        text = "" if error is None else str(error) or type(error).__name__
        failover = self._node.failover
        connection = self._job.settings.connection
        if error is None and self._has_failures:
            await failover.succeeded(reachability.service_of(connection))
        elif reachability.may_be_local(self._machine, connection, error):
            member = await failover.failed(
                reachability.service_of(connection), text, self._run.id, rest_ms=KEEP_MEMBER_MS
            )
            if member and self._run.attempt < MAX_ATTEMPTS:
                return PullAssign(self._run.id, self._run.attempt, member)
        if text and text != self._job.error:
            log.error("job %s failed: %s", self._job.name, text, extra=fields(index=self._run.id))
        login = await self._report_login(error)
        is_lasting = isinstance(error, UserProblem | KeepsLosing) or (
            isinstance(error, RemoteError) and error.step in _LASTING and login != KEY_REFUSED
        )
        return PullEnd(
            self._run.id,
            self._run.attempt,
            text,
            self._attempt.report.encode(),
            wants_retry=self._attempt.has_unsettled if error is None else not is_lasting,
        )

    async def _report_login(self, error: Exception | None) -> str:
        """Jobs and pushes share an account, and therefore the delay after a refused login. Returns the result."""
        store = self._machine.events.destinations
        is_refused = isinstance(error, LoginRefused)
        one = store.of_connection(self._job.settings.connection)
        result = store.refusal(ActionTarget(one.name)) if is_refused else REACHED
        if is_refused or (error is None and one.refusals):
            with suppress(RaftmftError):
                await self._node.epoch.execute(
                    DestinationReport(one.name, result, self._run.id, sanitized(str(error or "")), needs_member=True)
                )
        return result

    async def _open_session(self, stream: socket.socket, address: str) -> None:
        node = self._node
        run = self._run
        user = self._job.settings.user
        if reason := (await revoked_among(node.logins.directories, [user])).get(user):
            raise UserProblem(f"the user {user} has lost access ({reason}); enable the user, or disable the job")
        await self._await_logout()
        login = await node.epoch.value(PullLogin(run.id, run.attempt, address))
        if (worker := node.workers.least_loaded()) is None:
            raise NotApplied("this node has no worker; see its log")
        session = self._session = login["session"]
        register_session(worker, node.bandwidth, session, user, address)
        try:
            await worker.pass_file(NewPull(session, login["uid"], user, address), stream.fileno())
        except BaseException as error:  # the next login, or the end of the attempt, ends the session in the state
            worker.sessions.pop(session, None)
            worker.addresses.pop(session, None)
            if isinstance(error, OSError | trio.ClosedResourceError):
                raise NotApplied("a worker of this node has ended; see its log") from None
            raise

    async def _await_logout(self) -> None:
        """Lets the worker end the run's session, which the end of the run would otherwise record as killed."""
        with trio.move_on_after(MAX_LOGOUT_S):
            while self._machine.sessions.get(self._session) is not None:
                await trio.sleep(LOGOUT_POLL_S)
