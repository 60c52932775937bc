"""Performs the runs that the replicated state assigns to this member, and answers the admin API about jobs."""

from __future__ import annotations

import logging
import socket
from contextlib import suppress
from dataclasses import asdict
from functools import partial
from typing import Any

import trio

from raftmft.core.connections.commands import ConnectionSet
from raftmft.core.identity.commands import PlanStep
from raftmft.core.pulls import commands
from raftmft.core.pulls.commands import PullBegin, PullEnd, PullLogin
from raftmft.core.pulls.jobs import Job
from raftmft.core.pulls.locations import location_problem
from raftmft.core.pulls.runs import Run
from raftmft.errors import NotApplied, OutcomeUnknown, RaftmftError
from raftmft.features.base import Node
from raftmft.features.connections.endpoints import endpoint_of, refusal
from raftmft.features.pulls.attempt import Attempt, UserProblem
from raftmft.features.pulls.dry_run import DryRun, dry_run
from raftmft.features.pulls.fetcher import Fetcher, Progress
from raftmft.features.pulls.scheduler import PullScheduler
from raftmft.logs.lines import fields
from raftmft.node.auth.directory.revocations import revoked_among
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.tasks import Task
from raftmft.node.services.dispatch import register_session
from raftmft.outbound.remote.base import RemoteError, Step
from raftmft.wire.worker.handover import NewPull

log = logging.getLogger(__name__)

OPERATION = "pull.progress"
MAX_PROCESSES, MAX_DRY_RUNS = 8, 2
"""Limits the runs, and the dry runs, that talk to servers at the same time on this member. The others wait."""
MAX_ATTEMPT_S = 86_400.0
MAX_DRY_RUN_S = 120.0
MAX_OUTAGES = 10
"""An attempt fails after this many interruptions by the cluster itself, each followed by the return of the quorum."""
MAX_LOGOUT_S, LOGOUT_POLL_S = 5.0, 0.01
ASK_LIMIT_S = 2.0
LOOK_EVERY_S = 5.0
"""A new boot epoch and an installed snapshot change the assignments without a command of a job."""
AGAIN_S = 1.0
_LASTING = (Step.VERIFY, Step.LOGIN)
"""Failures at these steps need an administrator, and repeating a wrong password could lock the account."""
_COMMANDS = (commands.PullBegin, commands.PullAssign, commands.PullEnd, commands.PullCancel, commands.PullJobSet,
             commands.PullJobRemove, commands.PullForget, ConnectionSet, PlanStep)


class PullService:
    """This member's part in pull jobs."""

    def __init__(self, node: Node) -> None:
        self._node, self._machine = node, node.state.machine
        self._scheduler = PullScheduler(self._machine, node.epoch, node.driver, node.view)
        self._attempts: dict[tuple[int, int], tuple[trio.CancelScope, Progress]] = {}
        self._sessions: dict[int, int] = {}
        """The latest session of each run on this member."""
        self._slots, self._dry_run_slots = trio.Semaphore(MAX_PROCESSES), trio.Semaphore(MAX_DRY_RUNS)
        self._changed = trio.Event()
        node.state.subscribe(lambda *_: self._changed.set(), _COMMANDS)
        node.links.handle(OPERATION, self._answer)

    def tasks(self) -> list[Task]:
        """Returns the background tasks."""
        return [Task("pull-runs", self._run), Task("pull-schedules", self._scheduler.run)]

    async def _run(self) -> None:
        self._attempts.clear()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._wake_at_stop)
            while True:
                self._changed = trio.Event()
                self._follow_assignments(nursery)
                with trio.move_on_after(LOOK_EVERY_S):
                    await self._changed.wait()

    # --- for the admin API -----------------------------------------------------------------------
    async def start(self, name: str, actor: str) -> int:
        """Starts a run of a job now, and returns its id. Raises RaftmftError."""
        begin = PullBegin(name, self._scheduler.choose_member(), actor=actor)
        return int((await self._node.epoch.value(begin))["run"])

    async def progress_of(self, run: Run) -> dict[str, Any] | None:
        """Returns the fields of an unfinished run's Progress, or None if its member does not report any."""
        question = {"run": run.id, "attempt": run.attempt}
        with suppress(RaftmftError, KeyError, TypeError, ValueError):
            answer: Any = (await self._answer(run.member, question) if run.member == self._node.me else
                           await self._node.links.request(run.member, OPERATION, question, timeout_s=ASK_LIMIT_S))
            return asdict(Progress(str(answer["phase"]), str(answer["file"]), int(answer["done"]),
                                   int(answer["total"]), int(answer["files_left"])))
        return None

    async def dry_run(self, job: Job, limit: int = 1000) -> DryRun:
        """Lists the job's remote files from this member, with what a run would do. Raises RaftmftError."""
        if problem := (refusal(self._machine, self._node.settings) or self._machine.pulls.user_problem(job, now_ms())
                       or location_problem(job, self._machine.profiles)):
            raise RaftmftError(problem)
        fetcher = self._fetcher(job, self._dry_run_slots, Progress())
        try:
            with trio.move_on_after(MAX_DRY_RUN_S):
                planned = await dry_run(self._machine, job, fetcher, limit)
                await fetcher.log_out()
                return planned
        finally:
            await fetcher.close()
        raise RaftmftError(f"the server was not listed within {MAX_DRY_RUN_S:g} s; check it with raftmft connection "
                           f"test {job.settings.connection}")

    def _fetcher(self, job: Job, slots: trio.Semaphore, progress: Progress) -> Fetcher:
        endpoint = partial(endpoint_of, job.settings.connection, self._machine, self._node.vault, self._node.settings)
        return Fetcher(endpoint, slots, progress)

    async def _answer(self, _: str, args: dict[str, Any]) -> dict[str, Any] | None:
        wanted = args.get("run"), args.get("attempt")
        return next((asdict(progress) for key, (_, progress) in self._attempts.items() if key == wanted), None)

    # --- attempts --------------------------------------------------------------------------------
    async def _wake_at_stop(self) -> None:
        await self._node.stop.wait()
        self._changed.set()

    def _follow_assignments(self, nursery: trio.Nursery) -> None:
        mine = {(one.run, one.attempt) for one in self._machine.pulls.assignments()
                if one.member == self._node.me and self._may_run(one.epoch)}
        for key in self._attempts.keys() - mine:
            self._attempts.pop(key)[0].cancel()
            self._sessions.pop(key[0], None)
        for key in sorted(mine - self._attempts.keys()):
            self._attempts[key] = trio.CancelScope(), Progress()
            nursery.start_soon(self._attempt, *self._machine.pulls.current(*key), *self._attempts[key])

    def _may_run(self, epoch: int) -> bool:
        return self._node.epoch.is_valid and self._node.epoch.number == epoch and not self._node.stop.is_set()

    async def _attempt(self, job: Job, run: Run, scope: trio.CancelScope, progress: Progress) -> None:
        """Performs an attempt and commits its end. That is retried until the attempt is cancelled."""
        with scope:
            for _ in range(MAX_OUTAGES):
                end, is_outage = await self._perform(job, run, progress)
                if not is_outage:
                    break
                await trio.sleep(AGAIN_S)
                while not self._node.view.has_quorum():
                    await trio.sleep(AGAIN_S)
            await self._await_logout(run)
            if end.error and end.error != job.error and self._may_run(run.epoch):
                log.error("job %s failed: %s", job.name, end.error, extra=fields(index=run.id))
            while self._may_run(run.epoch):  # otherwise, the run has not failed, and the leader moves it
                with suppress(RaftmftError):
                    await self._node.epoch.execute(end)
                    return
                await trio.sleep(AGAIN_S)

    async def _perform(self, job: Job, run: Run, progress: Progress) -> tuple[PullEnd, bool]:
        """Returns the end of the attempt, and whether an election or an outage of the cluster has caused it."""
        node = self._node
        fetcher = self._fetcher(job, self._slots, progress)
        open_session = partial(self._open_session, job, run)
        attempt = Attempt(self._machine, node.epoch, job, run, fetcher, open_session, progress)
        error: RaftmftError | None = RaftmftError(f"the run was stopped after {MAX_ATTEMPT_S / 3600:g} hours; the next "
                                                  "one continues it")
        try:
            with trio.move_on_after(MAX_ATTEMPT_S):
                await attempt.perform()
                await fetcher.log_out()
                error = None
        except RaftmftError as failure:
            error = failure
        finally:
            await fetcher.close()
        is_lasting = isinstance(error, UserProblem) or (isinstance(error, RemoteError) and error.step in _LASTING)
        end = PullEnd(run.id, run.attempt, str(error or ""), attempt.report.encode(),
                      wants_retry=attempt.has_unsettled if error is None else not is_lasting)
        return end, isinstance(error, NotApplied | OutcomeUnknown) or (error is not None and not node.view.has_quorum())

    async def _open_session(self, job: Job, run: Run, stream: socket.socket, address: str) -> None:
        node, user = self._node, job.settings.user
        if reason := (await revoked_among(node.logins.directories, [user])).get(user):
            raise UserProblem(f"the user {user} has lost access ({reason}); enable the user, or disable the job")
        login = await node.epoch.value(PullLogin(run.id, run.attempt, address))
        if (worker := node.workers.least_loaded()) is None:
            raise NotApplied("this node has no worker; see its log")
        session = self._sessions[run.id] = login["session"]
        register_session(worker, node.bandwidth, session, user, address)
        try:
            await worker.pass_file(NewPull(session, login["uid"], user, address), stream.fileno())
        except BaseException as error:  # the next login, or the end of the attempt, ends the session in the state
            worker.sessions.pop(session, None)
            worker.addresses.pop(session, None)
            if isinstance(error, OSError | trio.ClosedResourceError):
                raise NotApplied("a worker of this node has ended; see its log") from None
            raise

    async def _await_logout(self, run: Run) -> None:
        """Lets the worker end the run's session, which the end of the run would otherwise record as killed."""
        with trio.move_on_after(MAX_LOGOUT_S):
            while self._machine.sessions.get(self._sessions.get(run.id, 0)) is not None:
                await trio.sleep(LOGOUT_POLL_S)
