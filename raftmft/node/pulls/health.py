"""The health of pull jobs, as the API, the status and the metrics report it. Nothing here waits."""

from __future__ import annotations

import functools
from typing import NamedTuple

from raftmft.core.machine.state_machine import Machine
from raftmft.core.pulls.jobs import Job
from raftmft.core.pulls.runs import DONE, FAILED, Run
from raftmft.node.pulls.schedule import next_run
from raftmft.node.pulls.targets import Lookup, target_of

NEW, OK, INCOMPLETE, BROKEN, DISABLED = "new", "ok", "incomplete", "broken", "disabled"
FAILING_AFTER_RUNS = 3
NEXT_CHANCE_MS = 15 * 60_000
"""A job that has failed less often needs attention only if it does not run again within this time."""


class JobHealth(NamedTuple):
    """A job with its latest runs. `problems` say why it cannot store files as it is configured."""

    job: Job
    running: Run | None
    last: Run | None
    problems: list[str]
    failed_files: int
    """The files that failed in the last run that examined all files."""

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
        if self.failed_files:
            return INCOMPLETE
        return OK if job.succeeded_ms else NEW

    @property
    def keeps_failing(self) -> bool:
        """Whether the job is enabled and has failed, and the next run is unlikely to fix that soon."""
        job = self.job
        if not job.settings.enabled or not job.error or self.last is None:
            return False
        if job.failed_runs >= FAILING_AFTER_RUNS:
            return True
        is_retrying = job.retry_ms or (job.retries and self.running)
        next_ms = next_run(job, self.last.ended_ms)
        return not is_retrying and not 0 < next_ms <= self.last.ended_ms + NEXT_CHANCE_MS


def health_of(machine: Machine, job: Job, now_ms: int, lookup: Lookup | None = None) -> JobHealth:
    """Returns the health of one job."""
    pulls = machine.pulls
    target = target_of(job.settings, lookup or machine.catalog.show)
    problem = pulls.user_problem(job, now_ms) or (target and target.problem)
    failed = pulls.rows("SELECT json_extract(report, '$.failed') FROM pull_runs WHERE job = ? AND state = ? "
                        "ORDER BY id DESC LIMIT 1", job.id, DONE)
    return JobHealth(job, pulls.unfinished(job.id), pulls.last_finished(job.id), [problem] if problem else [],
                     (failed[0][0] or 0) if failed else 0)


def health_of_all(machine: Machine, now_ms: int) -> list[JobHealth]:
    """Returns the health of all jobs, by name."""
    lookup = functools.cache(machine.catalog.show)
    return [health_of(machine, job, now_ms, lookup) for job in machine.pulls.jobs()]
