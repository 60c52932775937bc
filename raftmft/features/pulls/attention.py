"""The problems of pull jobs that need attention."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from functools import partial

from raftmft.core import commands as c
from raftmft.features.pulls.health import JobSummary, summary_of
from raftmft.node.api.attention import FILES_MISSING, AttentionEntry, clipped_error, command_for, named, only
from raftmft.node.api.checks import ItemChecks
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.state import ReplicatedState
from raftmft.text.display import counted

_RUNS = (c.PullBegin, c.PullAssign, c.PullEnd, c.PullCancel, c.PullLose, c.PullRescue, c.HeldDecide)
"""These are never overdue, because a site with many jobs always has runs that are newer than the last walk."""


def job_checks(state: ReplicatedState, clock: Callable[[], int] = now_ms) -> ItemChecks[JobSummary]:
    """Returns the checks that summarize the health of all jobs. `clock` returns Unix milliseconds."""
    machine = state.machine
    checks = ItemChecks[JobSummary](
        "pull jobs",
        "job",
        state,
        (c.PullJobSet, c.PullJobRemove, c.PullAcknowledge, c.ConnectionSet),
        machine.pulls.names,
        lambda: partial(summary_of, machine, now_ms=clock()),
        lambda summary: summary.needs_attention,
    )
    state.subscribe(checks.request_walk, _RUNS)
    return checks


def entries(jobs: Mapping[str, JobSummary]) -> Iterator[AttentionEntry]:
    """Yields at most one entry of each kind."""
    if counts := {name: one.lost_files for name, one in jobs.items() if one.lost_files}:
        count = sum(counts.values())
        yield AttentionEntry(
            "lost-job-files",
            count,
            f"{counted(count, 'remote file')} of {named('job', counts)} left the "
            "partner's server without being stored. Contact the partner, and then run raftmft job acknowledge.",
            command_for("job files", next(iter(counts))) + " --state lost",
            only(counts),
            FILES_MISSING,
        )
    if counts := {name: one.rescued_files for name, one in jobs.items() if one.rescued_files}:
        count = sum(counts.values())
        yield AttentionEntry(
            "rescued-job-files",
            count,
            f"{counted(count, 'remote file')} of {named('job', counts)} could not "
            "be delivered, and the cluster may have the only copy. Fix the cause, and then run raftmft job "
            "run.",
            "raftmft inspection list",
            only(counts),
            FILES_MISSING,
        )
    if errors := {name: one.problem for name, one in jobs.items() if one.problem}:
        yield _about_jobs("broken-jobs", errors, "cannot run as configured", "cannot run as configured")
    if errors := {name: one.error for name, one in jobs.items() if one.error}:
        entry = _about_jobs("failing-jobs", errors, "failed in its last run", "failed in their last runs")
        yield entry._replace(text=entry.text + jobs[entry.name].next_step) if entry.name else entry
    if counts := {name: one.failed_files for name, one in jobs.items() if one.failed_files}:
        count = sum(counts.values())
        yield AttentionEntry(
            "failed-job-files",
            count,
            f"{counted(count, 'remote file')} of {named('job', counts)} could not be taken, deleted or moved.",
            command_for("job show", next(iter(counts))),
            only(counts),
            FILES_MISSING,
        )
    if names := {name: one for name, one in jobs.items() if one.empties_subdirectories}:
        yield AttentionEntry(
            "job-subdirectories",
            len(names),
            f"The {named('job', names)} may be emptying remote directories that should be left out with --exclude.",
            command_for("job show", next(iter(names))),
            only(names),
        )


def _about_jobs(kind: str, errors: Mapping[str, str], singular: str, plural: str) -> AttentionEntry:
    subject = f"The {named('job', errors)}"
    if name := only(errors):
        return AttentionEntry(
            kind,
            1,
            f"{subject} {singular}: {clipped_error(errors[name])}",
            command_for("job show", name),
            name,
            FILES_MISSING,
        )
    return AttentionEntry(kind, len(errors), f"{subject} {plural}.", "raftmft job list", rank=FILES_MISSING)
