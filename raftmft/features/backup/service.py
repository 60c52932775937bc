"""Performs the backup jobs that the replicated state assigns to this member, and reports their progress."""

from __future__ import annotations

import json
import logging
from contextlib import suppress
from dataclasses import asdict
from typing import Any

import trio

from raftmft.cluster.links import PeerLinks
from raftmft.core.backup import commands
from raftmft.core.backup.commands import BackupClaimed, BackupEnd
from raftmft.core.backup.jobs import PRUNE, VERIFY, Job
from raftmft.core.backup.targets import Target
from raftmft.errors import NotApplied, OutcomeUnknown, RaftmftError
from raftmft.features.backup import maintenance
from raftmft.features.backup.access import TargetAccess
from raftmft.features.backup.agent import Agent
from raftmft.features.backup.progress import JobResult, Progress
from raftmft.features.backup.run import BackupRun, RunServices
from raftmft.features.backup.schedule import BackupScheduler
from raftmft.logs.lines import fields
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import Task

log = logging.getLogger(__name__)

OPERATION = "backup.progress"
CLAIM = "raftmft.features.backup.tasks.ownership:claim"
ASK_LIMIT_S = 2.0
LOOK_EVERY_S = 5.0
"""A new boot epoch and an installed snapshot change the assignments without a backup command."""
AGAIN_S = 1.0
_COMMANDS = (commands.BackupBegin, commands.BackupAssign, commands.BackupEnd, commands.BackupCancel,
             commands.BackupTargetSet, commands.BackupTargetRemove)


class BackupService:
    """This member's part in backups."""

    def __init__(self, services: RunServices, state: ReplicatedState, links: PeerLinks, access: TargetAccess) -> None:
        self._node, self._links, self._machine, self.access = services, links, services.machine, access
        self.scheduler = BackupScheduler(services.machine, services.epoch, services.driver, services.view)
        self._attempts: dict[tuple[int, int], tuple[trio.CancelScope, Progress]] = {}
        self.changed = trio.Event()
        """Is set, and then replaced, whenever a target or a job changes."""
        state.subscribe(self._applied, _COMMANDS)
        links.handle(OPERATION, self._answer)

    def tasks(self) -> list[Task]:
        """Returns the background tasks."""
        return [Task("backup-jobs", self._run), Task("backup-schedules", self.scheduler.run),
                Task("backup-uploads", self._node.uploader.run)]

    async def _run(self) -> None:
        self._attempts.clear()
        targets: set[str] | None = None
        async with trio.open_nursery() as nursery:
            while True:
                changed = self.changed
                self._follow_assignments(nursery)
                if targets != (targets := {target.name for target in self._machine.backups.targets()}):
                    await self.access.clean_up()
                with trio.move_on_after(LOOK_EVERY_S):
                    await changed.wait()

    async def progress_of(self, job: Job) -> dict[str, Any] | None:
        """Returns the fields of a running job's Progress, or None if its member does not report any."""
        question = {"job": job.id, "attempt": job.attempt}
        with suppress(RaftmftError, KeyError, TypeError, ValueError):
            answer: Any = (await self._answer(job.member, question) if job.member == self._node.me else
                           await self._links.request(job.member, OPERATION, question, timeout_s=ASK_LIMIT_S))
            return asdict(Progress(str(answer["phase"]), int(answer["done"]), int(answer["total"]),
                                   str(answer["unit"])))
        return None

    async def _answer(self, _: str, args: dict[str, Any]) -> dict[str, Any] | None:
        wanted = args.get("job"), args.get("attempt")
        return next((asdict(progress) for key, (_, progress) in self._attempts.items() if key == wanted), None)

    def _applied(self, *_: object) -> None:
        self.changed.set()
        self.changed = trio.Event()

    def _follow_assignments(self, nursery: trio.Nursery) -> None:
        node = self._node
        mine = {(job.id, job.attempt): job for job in self._machine.backups.running()
                if job.member == node.me and job.epoch == node.epoch.number and node.epoch.is_valid}
        for key in self._attempts.keys() - mine.keys():
            self._attempts.pop(key)[0].cancel()
        for key in mine.keys() - self._attempts.keys():
            self._attempts[key] = trio.CancelScope(), Progress()
            nursery.start_soon(self._attempt, mine[key], *self._attempts[key])

    async def _attempt(self, job: Job, scope: trio.CancelScope, progress: Progress) -> None:
        with scope:
            log.info("%s begins: job %d, attempt %d", _title(job), job.id, job.attempt, extra=fields(index=job.id))
            try:
                result = await self._perform(job, progress)
            except (RaftmftError, OSError) as error:
                if isinstance(error, NotApplied | OutcomeUnknown) or not self._node.view.has_quorum():
                    return await self._try_again(job)
                result = JobResult(str(error))
            await self._report(job, result)

    async def _try_again(self, job: Job) -> None:
        """Makes `run` start the attempt again, because an election or an outage of the cluster has interrupted it."""
        await trio.sleep(AGAIN_S)
        while not self._node.view.has_quorum():
            await trio.sleep(AGAIN_S)
        self._attempts.pop((job.id, job.attempt), None)
        self._applied()

    async def _perform(self, job: Job, progress: Progress) -> JobResult:
        target = self.access.require(job.target)
        async with self.access.open(target.name) as agent:
            if job.kind == VERIFY:
                return await maintenance.verify(self._machine, job, target, agent, progress)
            await self._claim(target, agent)
            if job.kind == PRUNE:
                return await maintenance.prune(self._machine, self._node.epoch, job, target, agent, progress)
            return await BackupRun(self._node, job, target, agent, progress).perform()

    async def _claim(self, target: Target, agent: Agent) -> None:
        settings = self._machine.settings
        await agent.call(CLAIM, {"name": target.name, "cluster": settings.cluster, "cluster_id": settings.cluster_id,
                                 "predecessor": target.owner})
        if target.owner != settings.cluster_id:
            await self._node.epoch.value(BackupClaimed(target.name))

    async def _report(self, job: Job, result: JobResult) -> None:
        """Commits the end of the job. It retries until the attempt is cancelled, which its own end also does."""
        if result.error:
            log.error("%s failed: %s", _title(job), result.error, extra=fields(index=job.id))
        else:
            log.info("%s succeeded: %s", _title(job), result.summary, extra=fields(index=job.id))
        end = BackupEnd(job.id, job.attempt, result.error, result.summary, json.dumps(result.result),
                        result.good_snapshot, result.good_ms, result.damaged)
        while True:
            with suppress(RaftmftError):
                await self._node.epoch.execute(end)
                return
            await trio.sleep(AGAIN_S)


def _title(job: Job) -> str:
    return f"backup {job.kind} {job.target}"
