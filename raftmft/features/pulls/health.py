"""The health of pull jobs, as the API, the status and the metrics report it. Nothing here waits."""

from __future__ import annotations

import json
from contextlib import suppress
from functools import cached_property
from typing import NamedTuple

from raftmft.core.audit.formats import iso
from raftmft.core.machine.state_machine import Machine
from raftmft.core.pulls.jobs import KEEP, StoredPullJob
from raftmft.core.pulls.locations import moved_text
from raftmft.core.pulls.runs import DONE, FAILED, Run
from raftmft.core.rules.destinations.health import REFUSED
from raftmft.features.pulls.targets import PullTarget, current_target
from raftmft.node.api.attention import command_for
from raftmft.node.runtime import schedules

NEW = "new"
OK = "ok"
INCOMPLETE = "incomplete"
BROKEN = "broken"
DISABLED = "disabled"
FAILING_AFTER_RUNS = 3
NEXT_CHANCE_MS = 15 * 60_000
"""A job that has failed less often needs attention only if it does not run again within this time."""


def next_run(job: StoredPullJob, now_ms: int) -> int:
    """Returns when the job is due next, which may be in the past, or 0 if it never is. Times are Unix milliseconds.

    After an outage, only the most recent missed run is due.
    """
    if not job.settings.enabled or not job.settings.schedule:
        return 0
    with suppress(ValueError):  # A time zone that this host does not know must not stop the node.
        if (missed := schedules.last_run(job.settings.schedule, now_ms)) > job.due_ms:
            return missed
        coming = schedules.run_after(job.settings.schedule, max(now_ms, job.due_ms))
        return min(filter(None, (coming, job.retry_ms)), default=0)
    return 0


class JobHealth:
    """The health of one job. Each part is read when it is first needed."""

    def __init__(self, machine: Machine, job: StoredPullJob, now_ms: int) -> None:
        self._machine = machine
        self._pulls = machine.pulls
        self._now_ms = now_ms
        self.job = job

    @cached_property
    def running(self) -> Run | None:
        """The unfinished run."""
        return self._pulls.unfinished(self.job.id)

    @cached_property
    def last(self) -> Run | None:
        """The latest run that has ended."""
        return self._pulls.last_finished(self.job.id)

    @cached_property
    def target(self) -> PullTarget | None:
        """The target directory, or None if the user does not exist."""
        return current_target(self._machine, self.job.settings)

    @cached_property
    def problems(self) -> list[str]:
        """Why the job cannot store files as it is configured."""
        problem = self._pulls.user_problem(self.job, self._now_ms)
        if not problem and self.target is not None:
            problem = moved_text(self.job, self.target.location) or self.target.problem
        return [problem] if problem else []

    @cached_property
    def failed_files(self) -> int:
        """The number of files that failed in the last run that examined all files."""
        rows = self._pulls.rows(
            "SELECT json_extract(report, '$.failed') FROM pull_runs WHERE job = ? AND state = ? "
            "ORDER BY id DESC LIMIT 1",
            self.job.id,
            DONE,
        )
        return (rows[0][0] or 0) if rows else 0

    @cached_property
    def warnings(self) -> list[str]:
        """The warnings of the last run that examined all files, unless the job was changed since."""
        if not self.job.settings.recursive:
            return []
        rows = self._pulls.rows(
            "SELECT json_extract(report, '$.warnings') FROM pull_runs WHERE job = ? AND state = ? "
            "AND id > ? ORDER BY id DESC LIMIT 1",
            self.job.id,
            DONE,
            self.job.version,
        )
        return [line for (text,) in rows for line in json.loads(text or "[]")]

    @cached_property
    def lost_files(self) -> int:
        """The number of lost files that nobody has acknowledged."""
        return self._pulls.lost_files(self.job.id)

    @cached_property
    def rescued_files(self) -> int:
        """The number of rescued files that are neither delivered nor dropped."""
        return len(self._pulls.rescued(self.job))

    @property
    def state(self) -> str:
        """DISABLED, BROKEN, FAILED, INCOMPLETE, OK or NEW, whichever applies first."""
        job = self.job
        if not job.settings.enabled:
            return DISABLED
        if self.problems:
            return BROKEN
        if job.error:
            return FAILED
        if self.failed_files or self.lost_files or self.rescued_files:
            return INCOMPLETE
        return OK if job.succeeded_ms else NEW

    @property
    def next_step(self) -> str:
        """Says when a failed scheduled run is repeated, or returns ""."""
        name = self.job.settings.connection
        if not (next_ms := next_run(self.job, self._now_ms)) or self.last is None or self.last.is_manual:
            return ""
        next_ms = max(next_ms, self._machine.events.destinations.of_connection(name).retry_ms)
        return f". The next run is at {iso(next_ms)}, or when {command_for('connection test', name)} succeeds."

    @property
    def keeps_failing(self) -> bool:
        """Whether the job is enabled and has failed, and the next run is unlikely to fix that soon."""
        job = self.job
        if not job.settings.enabled or not job.error or self.last is None:
            return False
        is_held = self._machine.events.destinations.of_connection(job.settings.connection).result == REFUSED
        if is_held or job.failed_runs >= FAILING_AFTER_RUNS:
            return True
        is_retrying = job.retry_ms or (job.retries and self.running)
        next_ms = next_run(job, self.last.ended_ms)
        return not is_retrying and not 0 < next_ms <= self.last.ended_ms + NEXT_CHANCE_MS


class JobSummary(NamedTuple):
    """What the status and the metrics report about a job. `problem` says why it is broken, and `error` why it keeps
    failing otherwise. Both are empty, and `failed_files` is 0, if it is disabled. Lost files count in any case.
    `empties_subdirectories` says that it is enabled, removes files, and has warnings about subdirectories.
    """

    problem: str
    error: str
    failed_files: int
    is_enabled: bool
    is_running: bool
    succeeded_ms: int
    taken_ms: int
    failures: int
    taken_files: int
    taken_bytes: int
    lost_files: int
    rescued_files: int = 0
    empties_subdirectories: bool = False
    next_step: str = ""

    @property
    def needs_attention(self) -> bool:
        """Whether the status reports the job."""
        return bool(
            self.problem
            or self.error
            or self.failed_files
            or self.lost_files
            or self.rescued_files
            or self.empties_subdirectories
        )


def summary_of(machine: Machine, name: str, now_ms: int) -> JobSummary | None:
    """Returns the summary of a job, or None if it does not exist."""
    if (job := machine.pulls.job(name)) is None:
        return None
    health = JobHealth(machine, job, now_ms)
    problem = health.problems[0] if health.state == BROKEN else ""
    return JobSummary(
        problem,
        job.error if not problem and health.keeps_failing else "",
        health.failed_files if job.settings.enabled else 0,
        job.settings.enabled,
        health.running is not None,
        job.succeeded_ms,
        job.taken_ms,
        job.failures,
        job.taken_files,
        job.taken_bytes,
        health.lost_files,
        health.rescued_files,
        job.settings.enabled and job.settings.after != KEEP and bool(health.warnings),
        health.next_step if job.error else "",
    )
