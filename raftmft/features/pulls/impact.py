"""Previews of what changes do to pull jobs: removing or editing one, taking its user or rights away, and `resume`."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

from raftmft.core.connections.store import Connection, leads_elsewhere
from raftmft.core.identity.access.fields import FOLDER, USER, Fields
from raftmft.core.pulls.jobs import KEEP, Job, JobSettings
from raftmft.core.pulls.store import PullStore
from raftmft.features.pulls.targets import Lookup, target_of
from raftmft.node.config.impact import Amount, Impact, some_of
from raftmft.text.display import counted


def job_removal(pulls: PullStore, job: Job) -> Impact:
    """Previews the removal of a job."""
    impact = Impact()
    if (run := pulls.unfinished(job.id)) is not None:
        impact.count("runs", Amount(1))
        impact.lines.append(f"Cancels run {run.id}, which is in progress.")
    impact.lose("partials", Amount(len(pulls.partials(job))))
    if job.records:
        impact.count("file_records", Amount(job.records))
        impact.lines.append(f"Forgets its records of {counted(job.records, 'remote file')}. The files that it has "
                            "stored here are kept.")
        impact.warnings.append("A new job takes those files again if they are still on the server. To keep the "
                               "records, disable the job instead.")
    return impact


def of_change(before: Job | None, settings: JobSettings) -> list[str]:
    """Returns what new settings do to the files that a job has already taken."""
    if before is None or not before.records:
        return []
    old = before.settings
    if (old.connection, old.source_path) != (settings.connection, settings.source_path):
        return ["files are recognized by their connection and remote path, so any that the job now finds under another "
                "one are taken again; check with raftmft job run --dry-run"]
    if old.after == KEEP != settings.after:
        return [f"the next run also {settings.after}s the files that the job has taken earlier and left on the server"]
    return []


def of_connection_change(pulls: PullStore, before: Connection | None, spec: Fields) -> list[str]:
    """Returns what a new spec of a connection does to the jobs that use it."""
    if before is None or not leads_elsewhere(before.spec, spec) or not (jobs := pulls.using(before.name)):
        return []
    lines = [f"this also changes where {counted(len(jobs), 'job')} ({some_of(job.name for job in jobs)}) will fetch "
             "files; check with raftmft job run --dry-run"]
    if any(job.records for job in jobs):
        lines.append("jobs keep their records: a file with the path, size and time of a taken one counts as taken, and "
                     "any other is fetched, even if only its path or time has changed; for a server with unrelated "
                     "files, add a new connection instead")
    return lines


def target_changes(jobs: Iterable[Job], now: Lookup, afterwards: Lookup) -> Iterator[str]:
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
            yield (f"Job {job.name} stops, because its target {job.settings.target} would lead to {new.location} "
                   f"instead of {job.location}.")


def without(lookup: Lookup, kind: str, name: str) -> Lookup:
    """Returns the configuration as it would be without a user, group or folder."""
    if kind == FOLDER:
        return without_grants(lookup, lambda _kind, _name, grant: grant["folder"] == name)
    return lambda *wanted: None if wanted == (kind, name) else lookup(*wanted)


def without_grants(lookup: Lookup, is_removed: Callable[[str, str, Fields], bool]) -> Lookup:
    """Like `without`. `is_removed` gets the kind and name of a user or group, and one of its grants."""
    def changed(kind: str, name: str) -> Fields | None:
        fields = lookup(kind, name)
        return fields and fields | {"grants": [one for one in fields["grants"] if not is_removed(kind, name, one)]}

    return changed


def without_membership(lookup: Lookup, group: str, user: str) -> Lookup:
    """Like `without`, for one user's membership of a group."""
    def changed(kind: str, name: str) -> Fields | None:
        fields = lookup(kind, name)
        if fields is None or (kind, name) != (USER, user):
            return fields
        return fields | {"groups": [one for one in fields["groups"] if one != group]}

    return changed


def add_resumed_jobs(impact: Impact, jobs: list[Job]) -> None:
    """Adds the jobs that start again when the pause after a restore ends."""
    scheduled = [job for job in jobs if job.settings.enabled and job.settings.schedule]
    if not scheduled:
        return
    impact.warnings.append(
        f"Starts {counted(len(scheduled), 'pull job')} ({some_of(job.name for job in scheduled)}). Files that were "
        "taken after the backup are fetched again if they are still on the partner's server, and trigger rules again.")
    if removing := [job.name for job in scheduled if job.settings.after != KEEP]:
        impact.warnings.append(
            f"Deletes or moves files on partners' servers ({some_of(removing)}), so that no other cluster gets them. "
            "Ask those partners to resend the files that were taken after the backup. To prevent the deletions, first "
            "run raftmft job disable.")
