"""Judges the health of the backup targets, for `status`, `doctor`, the metrics and the trigger `backup-failed`.

Everything is derived from the replicated state and the time, so all members agree, also without a quorum. A run that
left an incomplete snapshot has failed like any other.

A backup is *overdue* when the first scheduled run after the last good backup has had its grace period and there is no
newer good one. The grace period is the time until the following run, within MIN_GRACE_MS and MAX_GRACE_MS.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Any, NamedTuple

from raftmft.core.audit.formats import iso, iso_or_none
from raftmft.core.backup.jobs import PRUNE, RUN, VERIFY, BackupJob
from raftmft.core.backup.registry import MAX_TARGETS
from raftmft.core.backup.targets import BackupTarget
from raftmft.core.machine.state_machine import Machine
from raftmft.node.runtime import schedules
from raftmft.text.ages import age_text
from raftmft.text.display import counted

OVERDUE = "overdue"
DAMAGED = "damaged"
UNVERIFIED = "unverified"
PROBLEMS = (RUN, OVERDUE, DAMAGED, VERIFY, PRUNE, UNVERIFIED)
"""The kinds of problem, the most serious first. A kind of job stands for the failure of the latest such job."""
MIN_GRACE_MS = 15 * 60_000
MAX_GRACE_MS = 12 * 3_600_000
FIRST_BACKUP_MS = 24 * 3_600_000
"""A target without a schedule is overdue only if it has no good backup this long after it was added."""
MIN_BACKLOG_S = 24 * 3600
"""The verification of content is a problem once it is a whole period behind, and at least this much."""
TARGET_HEALTH = {
    "name": str,
    "schedule": str,
    "last_good": (str, None),
    "last_good_snapshot": (str, None),
    "age_seconds": (int, None),
    "overdue": bool,
    "failures": int,
    "damaged_snapshots": int,
    "error": str,
    "verify_every_s": int,
    "verification_backlog_s": int,
    "running": ({"id": int, "kind": str, "member": str, "since": str}, None),
    "warnings": [str],
    "storage_warning": str,
}
_JOB_NAMES = {RUN: "backup", VERIFY: "verification", PRUNE: "prune"}


class Problem(NamedTuple):
    """One of PROBLEMS, with a description that names the target, and the next step."""

    kind: str
    found: str
    advice: str

    @property
    def text(self) -> str:
        """The description and the next step in one line."""
        return f"{self.found} ({self.advice})"


class TargetHealth(NamedTuple):
    """A target, its running job, the age of its last good backup, and its problems in the order of PROBLEMS."""

    target: BackupTarget
    job: BackupJob | None
    age_s: int | None
    problems: list[Problem]

    def has(self, kind: str) -> bool:
        """Returns whether the target has a problem of this kind."""
        return any(problem.kind == kind for problem in self.problems)


def health_of(machine: Machine, now_ms: int) -> list[TargetHealth]:
    """Returns the health of each target. Nothing is overdue in a paused cluster, which runs no schedules."""
    running = {job.target: job for job in machine.backups.running()}
    found = []
    for target in machine.backups.targets():
        job = running.get(target.name)
        age_s = max(0, now_ms - target.good_ms) // 1000 if target.good_ms else None
        problems = _failures(target)
        if 0 < _deadline_ms(target) <= now_ms and not machine.settings.is_paused:
            problems.append(_overdue(target, age_s, job))
        found.append(TargetHealth(target, job, age_s, sorted(problems, key=lambda one: PROBLEMS.index(one.kind))))
    return found


def backlog_s(target: BackupTarget) -> int:
    """Returns how far the verification of content was behind its schedule after the last good backup."""
    return max(0, target.good_ms - target.verified_ms) // 1000 if target.settings.verify_every_s else 0


def has_good_backup(machine: Machine) -> bool:
    """Returns whether any target has a good backup."""
    return any(target.good_ms for target in machine.backups.targets())


def describe_targets(machine: Machine, now_ms: int) -> list[dict[str, Any]]:
    """Returns a document of the form TARGET_HEALTH for each target, without the host's `storage_warning`."""
    return [_describe(health, machine) for health in health_of(machine, now_ms)]


def _describe(health: TargetHealth, machine: Machine) -> dict[str, Any]:
    target = health.target
    job = health.job
    running = None
    if job is not None:
        member = machine.members.get(job.member)
        running = {"id": job.id, "kind": job.kind, "member": member.name if member else "", "since": iso(job.began_ms)}
    return {
        "name": target.name,
        "schedule": target.settings.schedule,
        "last_good": iso_or_none(target.good_ms),
        "last_good_snapshot": target.good_snapshot or None,
        "age_seconds": health.age_s,
        "overdue": health.has(OVERDUE),
        "failures": target.failures,
        "damaged_snapshots": len(target.damaged),
        "verify_every_s": target.settings.verify_every_s,
        "verification_backlog_s": backlog_s(target),
        "error": target.error,
        "running": running,
        "warnings": [problem.text for problem in health.problems],
    }


def _failures(target: BackupTarget) -> list[Problem]:
    name = target.name
    problems = [
        Problem(
            kind,
            f"the last {_JOB_NAMES[kind]} of target {name} failed: {error}",
            f"after fixing that, run raftmft backup {kind} {name}",
        )
        for kind, error in target.errors.items()
        if not (kind == VERIFY and target.damaged)
    ]
    if target.damaged:
        problems.append(
            Problem(
                DAMAGED,
                f"target {name} has {counted(len(target.damaged), 'damaged snapshot')}",
                f"run raftmft backup run {name}, which repairs what it can, and remove the rest with "
                f"raftmft backup prune {name} --forget",
            )
        )
    if backlog_s(target) >= max(target.settings.verify_every_s, MIN_BACKLOG_S):
        problems.append(
            Problem(
                UNVERIFIED,
                f"the verification of content on target {name} is {age_text(backlog_s(target))} behind",
                f"see the warnings in raftmft backup jobs {name} -o json, or give it a longer --verify-every",
            )
        )
    return problems


def _overdue(target: BackupTarget, age_s: int | None, job: BackupJob | None) -> Problem:
    name = target.name
    found = (
        f"target {name} has no good backup"
        if age_s is None
        else f"the backup to target {name} is overdue: the last good one is {age_text(age_s)} old"
    )
    advice = (
        f"run raftmft backup run {name}"
        if job is None
        else f"a {_JOB_NAMES[job.kind]} is in progress; see raftmft backup jobs {name}"
    )
    return Problem(OVERDUE, found, advice)


def _deadline_ms(target: BackupTarget) -> int:
    """Returns when the target becomes overdue, or 0 if it never does."""
    if target.settings.schedule:
        return _scheduled_deadline_ms(target.settings.schedule, target.good_ms or target.added_ms)
    return 0 if target.good_ms else target.added_ms + FIRST_BACKUP_MS


@lru_cache(MAX_TARGETS)
def _scheduled_deadline_ms(schedule: str, since_ms: int) -> int:
    try:
        due_ms = schedules.run_after(schedule, since_ms)
        grace_ms = schedules.run_after(schedule, due_ms) - due_ms
    except ValueError:  # This host does not know the time zone, so as the leader it would start no run.
        return since_ms + FIRST_BACKUP_MS + MAX_GRACE_MS
    return due_ms + min(max(grace_ms, MIN_GRACE_MS), MAX_GRACE_MS) if due_ms else since_ms + FIRST_BACKUP_MS
