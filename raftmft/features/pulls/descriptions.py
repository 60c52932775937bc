"""Describes pull jobs, their runs and their files for the admin API and the panel's live updates."""

from __future__ import annotations

from itertools import islice
from typing import Any

import trio

from raftmft.cluster.walks import QUERY_COST, Walk
from raftmft.core.audit.formats import iso, iso_or_none
from raftmft.core.machine.state_machine import Machine
from raftmft.core.names import text_of
from raftmft.core.pulls.files import REFUSED, FileRecord
from raftmft.core.pulls.runs import DONE, Run
from raftmft.features.pulls.health import INCOMPLETE, JobHealth, next_run
from raftmft.features.pulls.placeholders import literal_placeholders
from raftmft.features.pulls.service import PullService
from raftmft.features.pulls.subdirectories import of_names
from raftmft.node.host.clock import now_ms
from raftmft.text.amounts import size_text
from raftmft.text.display import counted

MAX_LIVE_JOBS = 25
PROGRESS_LIMIT_S = 0.5
_MAX_MTIME_S = 253_402_300_799
"""The end of the year 9999."""
_PROGRESS = {"phase": str, "file": str, "done": int, "total": int, "files_left": int}
RUN = {
    "id": int,
    "state": str,
    "text": str,
    "actor": str,
    "member": str,
    "attempt": int,
    "began": str,
    "ended": (str, None),
    "error": str,
    "files": int,
    "bytes": int,
    "removed": int,
    "listed": int,
    "waiting": int,
    "skipped": int,
    "failed": int,
    "failures": [{"path": str, "reason": str}],
    "repeats": int,
    "ignored": int,
    "unchanged": int,
    "lost": int,
    "warnings": [str],
    "progress": (_PROGRESS, None),
}
STATUS = {
    "state": str,
    "problems": [str],
    "running": (RUN, None),
    "last_run": (RUN, None),
    "next_run": (str, None),
    "last_success": (str, None),
    "failed_runs": int,
    "files": int,
    "bytes": int,
    "records": int,
    "lost_files": int,
    "warnings": [str],
}
FILE = {
    "id": int,
    "path": str,
    "size": int,
    "modified": (str, None),
    "state": str,
    "detail": str,
    "target": str,
    "transfer": (str, None),
    "digest": str,
    "time": str,
    "retry": (str, None),
}
Document = dict[str, Any]


def mtime_text(mtime: int | None) -> str | None:
    """Returns None if a server has reported no modification time, or one that no calendar has."""
    return iso(1000 * mtime) if mtime is not None and 0 <= mtime <= _MAX_MTIME_S else None


def shown_status(machine: Machine, health: JobHealth, progress: Document | None = None) -> Document:
    """Returns the state of a job in the form STATUS. `progress` is that of its unfinished run."""
    job = health.job
    return {
        "state": health.state,
        "problems": health.problems,
        "running": health.running and shown_run(machine, health.running, progress),
        "last_run": health.last and shown_run(machine, health.last),
        "next_run": None if machine.settings.is_paused else iso_or_none(next_run(job, now_ms())),
        "last_success": iso_or_none(job.succeeded_ms),
        "failed_runs": job.failed_runs,
        "files": job.taken_files,
        "bytes": job.taken_bytes,
        "records": job.records,
        "lost_files": health.lost_files,
        "warnings": sorted({*of_names(job.settings), *literal_placeholders(job.settings), *health.warnings}),
    }


def shown_run(machine: Machine, run: Run, progress: Document | None = None) -> Document:
    """Returns a run in the form RUN."""
    member = machine.members.get(run.member)
    report = run.report
    progress = progress and {key: progress.get(key) or kind() for key, kind in _PROGRESS.items()}
    return {
        "id": run.id,
        "state": INCOMPLETE if run.state == DONE and (report.failed or report.lost) else run.state,
        "text": _result_text(run) if run.is_over else _progress_text(run, progress),
        "actor": run.actor,
        "member": member.name if member else run.member,
        "attempt": run.attempt,
        "began": iso(run.began_ms),
        "ended": iso_or_none(run.ended_ms),
        "error": run.error,
        "files": run.taken,
        "bytes": run.taken_bytes,
        "removed": run.removed,
        "listed": report.listed,
        "waiting": report.waiting,
        "skipped": report.skipped,
        "failed": report.failed,
        "failures": [{"path": path, "reason": reason} for path, reason in report.problems],
        "ignored": report.ignored,
        "unchanged": report.unchanged,
        "lost": report.lost,
        "warnings": report.warnings,
        "repeats": run.repeats,
        "progress": progress or None,
    }


def shown_file(record: FileRecord) -> Document:
    """Returns the record of a remote file in the form FILE."""
    target = "" if record.state == REFUSED else record.target
    return {
        "id": record.number,
        "path": text_of(record.path),
        "size": record.size,
        "modified": mtime_text(record.mtime),
        "state": record.state,
        "detail": record.detail,
        "target": target,
        "transfer": str(record.number) if target else None,  # both are named after the entry that stored the file
        "digest": record.digest,
        "time": iso(record.time_ms),
        "retry": iso(record.retry_ms) if record.retry_ms > now_ms() else None,
    }


async def progress_of(service: PullService, runs: list[Run]) -> dict[int, Document | None]:
    """Returns the progress of unfinished runs by their ids. A member that is slow to answer is left out."""
    progress = {}

    async def ask(run: Run) -> None:
        progress[run.id] = await service.progress_of(run)

    with trio.move_on_after(PROGRESS_LIMIT_S):
        async with trio.open_nursery() as nursery:
            async for run in Walk().over(runs, QUERY_COST):
                nursery.start_soon(ask, run)
    return progress


async def live_statuses(machine: Machine, service: PullService) -> dict[str, Document]:
    """Returns the STATUS of the MAX_LIVE_JOBS jobs that are running or have run last, by their names."""
    pulls = machine.pulls
    progress = await progress_of(service, pulls.running(MAX_LIVE_JOBS))
    statuses = {}
    recent = [
        name
        for condition in ("ended_ms = 0 ORDER BY job", "ended_ms > 0 ORDER BY ended_ms DESC")
        for (name,) in pulls.rows(
            f"SELECT (SELECT name FROM pull_jobs WHERE id = job) FROM pull_runs WHERE {condition} LIMIT ?",
            2 * MAX_LIVE_JOBS,
        )
    ]
    for name in list(dict.fromkeys([*recent, *islice(pulls.names(), MAX_LIVE_JOBS)]))[:MAX_LIVE_JOBS]:
        health = JobHealth(machine, pulls.require(name), now_ms())
        statuses[name] = shown_status(machine, health, progress.get(health.running.id) if health.running else None)
    return statuses


def _taken_text(run: Run) -> str:
    return f"{counted(run.taken, 'file')} ({size_text(run.taken_bytes)})"


def _result_text(run: Run) -> str:
    report = run.report
    if run.error:
        return run.error + (f"; before that, it took {_taken_text(run)}" if run.taken else "")
    counts = {
        "removed from the server": run.removed,
        "not ready yet": report.waiting,
        "skipped": report.skipped,
        "unchanged": report.unchanged,
        "ignored": report.ignored,
        "failed": report.failed,
        "lost": report.lost,
    }
    has_found = report.listed or report.failed or report.lost
    first = f"took {_taken_text(run)}" if run.taken else "took no files" if has_found else "found no files"
    return ", ".join([first, *(f"{count} {what}" for what, count in counts.items() if count)])


def _progress_text(run: Run, progress: Document | None) -> str:
    parts = ["running"]
    if progress:
        phase = "waiting for files to stop changing" if progress["phase"] == "waiting" else progress["phase"]
        parts = [f"{phase} {progress['file']}".strip()]
        if progress["total"]:
            parts[0] += f" ({size_text(progress['done'])} of {size_text(progress['total'])})"
        if progress["files_left"]:
            parts.append(f"{counted(progress['files_left'], 'file')} left")
    if run.taken:
        parts.append(f"{_taken_text(run)} taken")
    return ", ".join(parts)
