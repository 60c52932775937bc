"""What a run does besides saving a snapshot: it reads its share of the content, and follows up on damage.

The snapshot is saved first, so that a long verification does not make it older. Damage that is found afterward costs a
second snapshot. DESIGN.md explains the design.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace

from raftmft.core.backup.commands import BackupVerified
from raftmft.core.backup.jobs import BackupJob
from raftmft.core.backup.targets import BackupTarget
from raftmft.core.machine.state_machine import Machine
from raftmft.errors import NotApplied, OutcomeUnknown, RaftmftError
from raftmft.features.backup import maintenance
from raftmft.features.backup.agent import Agent
from raftmft.features.backup.progress import BackupProgress, JobResult
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime import schedules
from raftmft.node.runtime.epoch import Epoch
from raftmft.repository import THIS_AFFECTS
from raftmft.text.amounts import size_text
from raftmft.text.display import counted

log = logging.getLogger(__name__)

UPKEEP = "raftmft.features.backup.tasks.upkeep"
MIN_READING_S = 60.0
"""A run reads content until the next run is due, but for at least this long."""
MAX_FINDINGS = 10

Save = Callable[[], Awaitable[JobResult]]


class Upkeep:
    """Surrounds the saving of snapshots in one attempt at a run."""

    def __init__(
        self,
        machine: Machine,
        epoch: Epoch,
        job: BackupJob,
        target: BackupTarget,
        agent: Agent,
        progress: BackupProgress,
    ) -> None:
        self._machine = machine
        self._epoch = epoch
        self._job = job
        self._target = target
        self._agent = agent
        self._progress = progress
        self._findings: list[str] = []
        self._warnings: list[str] = []
        self._read_bytes = 0

    async def found(self, lines: list[str]) -> None:
        """The callback "found" of the backup process."""
        for line in lines:
            log.warning("backup target %s: %s", self._target.name, line)
        self._findings += lines

    async def perform(self, save: Save) -> JobResult:
        """Calls `save`, and again if that can repair damage. Raises RaftmftError."""
        try:
            result = await save()
            if await self._read_share():
                result = await save()
        except RaftmftError as error:
            if not self._findings or isinstance(error, NotApplied | OutcomeUnknown):
                raise
            result = JobResult(str(error))  # The snapshots that the damage affects must not stay good.
        if await self._needs_verification(result):
            result = await self._verified(result)
            if result.result.get("snapshot") in (result.damaged or ()):
                result = await self._saved_again(result, save)
        return self._described(result)

    async def _read_share(self) -> bool:
        """Reads the packs that are due. Returns whether any was damaged."""
        target = self._target
        now = self._machine.stamp_ms or now_ms()
        if not target.settings.verify_every_s:
            return False
        limit_s = None
        with suppress(ValueError):  # This host does not know the time zone.
            if target.settings.schedule and (next_ms := schedules.run_after(target.settings.schedule, now)):
                limit_s = max(MIN_READING_S, (next_ms - now) / 1000)
        self._progress.begin("verifying content")
        share = await self._agent.call(
            f"{UPKEEP}:read_due",
            {
                "since_ms": target.verified_ms,
                "now_ms": now,
                "period_s": target.settings.verify_every_s,
                "limit_s": limit_s,
                "known": target.damaged,
            },
            {"found": self.found, "progress": self._progress.report},
        )
        await self._epoch.value(BackupVerified(self._job.id, self._job.attempt, share["until_ms"]))
        self._read_bytes = share["read_bytes"]
        if share["error"]:
            self._warnings.append(f"the next run continues to verify the content, because {share['error']}")
        return bool(share["damaged"])

    async def _needs_verification(self, result: JobResult) -> bool:
        try:
            return bool(
                self._findings
                or await self._agent.call(
                    f"{UPKEEP}:needs_verification", {"known": self._target.damaged, "is_complete": not result.error}
                )
            )
        except RaftmftError as error:
            self._warnings.append(f"the older snapshots were not checked, because {error}")
            return False

    async def _verified(self, result: JobResult) -> JobResult:
        """Adds which snapshots are damaged. The run fails if its own one is, or may be."""
        try:
            checked = await maintenance.verify(self._machine, self._target, self._agent, self._progress)
        except RaftmftError as error:
            self._warnings.append(f"the older snapshots were not checked, because {error}")
            return result
        damaged = checked.damaged or ()
        own = result.result.get("snapshot")
        self._warnings += checked.result.get("problems", [checked.error])[:MAX_FINDINGS]
        if checked.result:
            with suppress(RaftmftError):  # The next run then verifies again.
                await self._agent.call(f"{UPKEEP}:verified", {"known": damaged, "is_complete": not result.error})
        if result.good_snapshot and own not in damaged:
            return replace(result, damaged=damaged)
        return replace(
            result,
            error=result.error or f"snapshot {own} was saved, but {checked.error}",
            damaged=damaged,
            good_snapshot=checked.good_snapshot,
            good_ms=checked.good_ms,
        )

    async def _saved_again(self, failed: JobResult, save: Save) -> JobResult:
        """Replaces a snapshot in which the verification has found damage."""
        try:
            result = await save()
        except RaftmftError as error:
            return replace(failed, error=f"{failed.error}; its repair failed: {error}")
        if not result.good_snapshot:
            result = replace(result, good_snapshot=failed.good_snapshot, good_ms=failed.good_ms)
        self._findings += self._warnings
        self._warnings = []
        return await self._verified(replace(result, damaged=failed.damaged))

    def _described(self, result: JobResult) -> JobResult:
        if not result.result:
            return result
        findings = self._findings[:MAX_FINDINGS]
        repairs = [
            f"{line.partition(f'; {THIS_AFFECTS}')[0]}; what the cluster still has was sent again" for line in findings
        ]
        details = {
            **result.result,
            "read_bytes": self._read_bytes,
            "damage": findings,
            "warnings": [*result.result["warnings"], *repairs, *self._warnings],
        }
        summary = (
            result.summary
            + f"; verified {size_text(self._read_bytes)}" * bool(self._read_bytes)
            + f"; found damage: {''.join(findings[:1])}" * bool(findings)
            + f"; {counted(len(result.damaged or ()), 'damaged snapshot')}" * bool(result.damaged)
        )
        return replace(result, result=details, summary=summary)
