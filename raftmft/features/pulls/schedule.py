"""When a job is due. A schedule is a cron expression as in rules, or an interval like "every 5m"."""

from __future__ import annotations

from contextlib import suppress

from raftmft.core.pulls.jobs import Job
from raftmft.features.rules.model import runs
from raftmft.text.amounts import duration_of

EVERY = "every "


def next_run(job: Job, now_ms: int) -> int:
    """Returns when the job is due next, which may be in the past, or 0 if it never is. Times are Unix milliseconds.

    After an outage, only the most recent missed run is due.
    """
    if not job.settings.enabled or not job.settings.schedule:
        return 0
    with suppress(ValueError):  # A time zone that this host does not know must not stop the node.
        if (missed := _scheduled(job.settings.schedule, now_ms, back=True)) > job.due_ms:
            return missed
        coming = _scheduled(job.settings.schedule, max(now_ms, job.due_ms), back=False)
        return min(filter(None, (coming, job.retry_ms)), default=0)
    return 0


def _scheduled(schedule: str, moment_ms: int, *, back: bool) -> int:
    """Returns the first time after a moment or, with `back`, the last one up to it. It is 0 if there is none."""
    if not schedule.lower().startswith(EVERY):
        return runs(schedule, moment_ms + 1000 * back, back=back)
    if (interval_ms := 1000 * duration_of(schedule[len(EVERY):].strip())) <= 0:
        raise ValueError(schedule)
    return (moment_ms // interval_ms + (not back)) * interval_ms
