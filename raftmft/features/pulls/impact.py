"""Previews of what changes do to pull jobs: removing or editing one, taking its user or rights away, and `resume`."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from raftmft.core.identity.access.selector import Selector
from raftmft.core.names import text_of
from raftmft.core.pulls.jobs import KEEP, SKIP, JobSettings, StoredPullJob, ancestors, below
from raftmft.core.pulls.store import PullStore
from raftmft.features.pulls.targets import Lookup, target_of
from raftmft.node.config.impact import Amount, Impact, some_of
from raftmft.node.config.view import ConfigView
from raftmft.text.display import counted


def job_removal(pulls: PullStore, job: StoredPullJob) -> Impact:
    """Previews the removal of a job."""
    impact = Impact(refusal=pulls.removal_problem(job))
    if (run := pulls.unfinished(job.id)) is not None:
        impact.count("runs", Amount(1))
        impact.lines.append(f"Cancels run {run.id}, which is in progress.")
    impact.lose("partials", Amount(len(pulls.partials(job))))
    if lost := pulls.lost_files(job.id):
        impact.warnings.append(
            f"The job has {counted(lost, 'lost file')} that nobody has acknowledged; see raftmft "
            f"job files {job.name} --state lost."
        )
    if job.records:
        impact.count("file_records", Amount(job.records))
        impact.lines.append(
            f"Keeps its records of {counted(job.records, 'remote file')} for a new job with the same connection and "
            "directory. The files that it has stored here are kept."
        )
    return impact


def of_change(before: StoredPullJob | None, settings: JobSettings) -> Iterator[str]:
    """Yields what new settings do to the files that a job has already taken, or has left out."""
    if before is None:
        return
    old = before.settings
    also = "" if settings.after == KEEP else f", and {settings.after}s them"
    if again := [text_of(one) or "." for one in old.archive_paths if _enters(settings, one) and not _enters(old, one)]:
        yield (
            f"the next run takes the files that were moved to {some_of(again)} again{also}; check with raftmft job "
            "run --dry-run"
        )
    elif settings.recursive and old.move_to in settings.former_archives:
        yield (
            f"the job still leaves out its former archive {old.move_to}; to change that, use raftmft job set "
            "--former-archive"
        )
    if lifted := [one for one in old.exclude if one not in settings.exclude]:
        yield (
            f"the job no longer excludes {some_of(lifted)}, so it takes those files{also}; to keep an exclusion, "
            "give it again"
        )
    if not before.records:
        return
    if (old.connection, old.source_path) != (settings.connection, settings.source_path):
        if settings.if_unchanged == SKIP and not old.archive_paths:
            yield (
                "unless this is the same directory, the next run reads its files, and does not store those whose "
                "name and content are unchanged; check with raftmft job run --dry-run"
            )
        else:
            yield (
                "unless the job recognizes the directory as the same one, the files that it finds there are taken "
                "again; check with raftmft job run --dry-run"
            )
    if old.after == KEEP != settings.after:
        yield f"the next run also {settings.after}s the files that the job has taken earlier and left on the server"


def _enters(settings: JobSettings, archive: bytes) -> bool:
    """Returns whether a job may list an archive or a part of it. Only the server can compare all spellings."""
    source = settings.source_path
    if archive in (source, *ancestors(source)):
        return True
    if not settings.recursive or {archive, *ancestors(archive)} & set(settings.archive_paths):
        return False
    if (names := below(source, archive)) is None:
        return source.startswith(b"/") != archive.startswith(b"/")
    return not Selector(exclude=settings.exclude).excludes(names)


def target_changes(jobs: Iterable[StoredPullJob], now: Lookup, afterwards: Lookup) -> Iterator[str]:
    """Yields a sentence for each enabled job that a change of users, groups or grants stops."""
    for job in jobs:
        user = job.settings.user
        if not job.settings.enabled or (old := target_of(job.settings, now)) is None:
            continue
        if (new := target_of(job.settings, afterwards)) is None:
            yield f"Job {job.name} stops, because it stores its files as {user}."
        elif new.problem and not old.problem:
            yield f"Job {job.name} stops, because {user} can no longer write to {old.location}."
        elif new.location not in (old.location, job.location):
            yield (
                f"Job {job.name} stops, because its target {job.settings.target} would lead to {new.location} "
                f"instead of {job.location}."
            )


def add_resumed_jobs(impact: Impact, jobs: list[StoredPullJob]) -> None:
    """Adds the jobs that start again when the pause after a restore ends."""
    scheduled = [job for job in jobs if job.settings.enabled and job.settings.schedule]
    if not scheduled:
        return
    impact.warnings.append(
        f"Starts {counted(len(scheduled), 'pull job')} ({some_of(job.name for job in scheduled)}). Files that were "
        "taken after the backup are fetched again if the partner's server still has them, and their events are held."
    )
    if removing := [job.name for job in scheduled if job.settings.after != KEEP]:
        impact.warnings.append(
            f"Deletes or moves files on partners' servers ({some_of(removing)}), so that no other cluster gets them. "
            "Ask those partners to resend the files that were taken after the backup. To prevent the deletions, first "
            "run raftmft job disable."
        )


def stopped_by(view: ConfigView, users: Collection[str], afterwards: Lookup, is_manager: bool) -> list[str]:
    """Returns the `target_changes` of these users' jobs, or only their number for a manager."""
    sentences = list(target_changes(view.pulls.of_users(users), view.catalog.show, afterwards))
    if sentences and is_manager:
        return [f"This affects {counted(len(sentences), 'pull job')}; ask an administrator to check the jobs."]
    return sentences
