"""The leader's part: starts the jobs that are due, and chooses their members."""

from __future__ import annotations

from contextlib import suppress

from raftmft.core.backup.commands import BackupBegin, BackupRewind
from raftmft.core.backup.jobs import PRUNE, RUN
from raftmft.core.backup.targets import BackupTarget
from raftmft.core.machine.state_machine import Machine
from raftmft.core.members.local_failures import ranked
from raftmft.features.backup.access import service_of
from raftmft.node.members.view import ClusterView
from raftmft.node.runtime import schedules
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.jobs import available_members
from raftmft.node.runtime.tasks import Task, every
from raftmft.raft.driver import RaftDriver

LOOK_EVERY_S = 1.0
PRUNE_EVERY_MS = 3600_000

# A target with a schedule repeats a failed run, so that a short outage does not cost a whole day's backup.
RETRY_AFTER_MS = 600_000
MAX_RETRIES = 3

AFTER_ERASURE_MS = 60_000
"""A run follows an erasure after this pause, so that a series of erasures causes only one. Until then, a restore of the
cluster or an extraction cannot know of the erasure.
"""

_ARGUMENTS = {RUN: "{}", PRUNE: '{"incremental": true}'}
_EXTRA_RUN = '{"is_extra": true}'


def due(target: BackupTarget, now: int, erased_ms: int = 0) -> tuple[str, int] | None:
    """Returns the kind of job that is due at `now`, and when it became due. Times are Unix milliseconds.

    After an outage, only the most recent missed run is due. A prune comes first, because runs that take longer than
    their interval are always due. `erased_ms` is the time of the latest erasure.
    """
    settings = target.settings
    if not settings.schedule:
        return None
    if settings.keep and target.good_ms > target.pruned_ms and now >= target.pruned_ms + PRUNE_EVERY_MS:
        return PRUNE, now
    with suppress(ValueError):  # A time zone that this host does not know must not stop the node.
        if (scheduled := schedules.last_run(settings.schedule, now)) > target.due_ms:
            return RUN, scheduled
    lacks_erasure = 0 < target.good_ms <= erased_ms
    if lacks_erasure and target.due_ms < erased_ms + AFTER_ERASURE_MS <= now:
        return RUN, erased_ms + AFTER_ERASURE_MS
    retry = target.failed_ms + RETRY_AFTER_MS
    return (RUN, retry) if 0 < target.failed_runs <= MAX_RETRIES and target.due_ms < retry <= now else None


def rewind(target: BackupTarget, now: int) -> BackupRewind | None:
    """Returns the command that corrects a target's times, if they were recorded with a clock that was ahead."""
    due_ms = schedules.rewound(target.settings.schedule, target.due_ms, now)
    is_ahead = schedules.is_ahead(max(target.added_ms, target.pruned_ms, target.good_ms, target.failed_ms), now)
    return BackupRewind(target.name, due_ms) if is_ahead or due_ms != target.due_ms else None


class BackupScheduler:
    """Starts jobs on schedule, and chooses the member for each job."""

    def __init__(self, machine: Machine, epoch: Epoch, driver: RaftDriver, view: ClusterView) -> None:
        self._machine = machine
        self._epoch = epoch
        self._driver = driver
        self._view = view

    def tasks(self) -> list[Task]:
        """Returns the background tasks."""
        return [
            Task(
                "backup-schedules",
                lambda: self.begin_due(self._driver.cluster_time_ms()),
                every(LOOK_EVERY_S),
                leader_only=True,
            )
        ]

    def coordinator(self, target: str) -> str:
        """Chooses the member for a job: preferably the previous one, whose cache is current. Raises RaftmftError."""
        able = available_members(self._view, self._driver, omits_draining=False)
        recent = [job for job in self._machine.backups.jobs(target) if job.member in able]
        if recent and recent[-1].error and recent[-1].kind == RUN:  # for example, its mount is read-only
            able.sort(key=lambda member: (self._view.is_distant(member), member <= recent[-1].member, member))
        else:
            able.sort(key=lambda member: (not recent or member != recent[-1].member, self._view.is_distant(member)))
        return ranked(self._machine.local_failures.of_service(service_of(target).name), able)[0]

    async def begin_due(self, now: int) -> None:
        """Starts the jobs that are due at `now`, in Unix milliseconds. Raises RaftmftError."""
        backups = self._machine.backups
        erased_ms = self._machine.exclusions.last_erasure_ms()
        for target in backups.targets():
            if (command := rewind(target, now)) is not None:
                await self._epoch.execute(command)
                continue
            if (job := due(target, now, erased_ms)) is None or self._machine.settings.is_paused:
                continue
            if all(running.target != target.name for running in backups.running()):
                kind, due_ms = job
                is_extra = job == (RUN, erased_ms + AFTER_ERASURE_MS)
                arguments = _EXTRA_RUN if is_extra else _ARGUMENTS[kind]
                await self._epoch.execute(
                    BackupBegin(target.name, kind, self.coordinator(target.name), arguments, due_ms)
                )
