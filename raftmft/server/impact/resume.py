"""The preview of `raftmft resume`: everything that a restored cluster starts to do when its pause ends."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress

from raftmft.cluster.walks import QUERY_COST, Walk
from raftmft.core.machine.state_machine import Machine
from raftmft.core.pause import Pause
from raftmft.core.retention.commands import RetentionSet
from raftmft.core.retention.forecast import forecast
from raftmft.core.rules.store import triggers_of
from raftmft.core.rules.triggers import SCHEDULE
from raftmft.features.pulls.impact import add_resumed_jobs
from raftmft.features.rules.scheduler import due_run
from raftmft.node.chunks.unreferenced import Unreferenced
from raftmft.node.config.impact import Amount, Impact, some_of
from raftmft.node.config.view import StateView, read_view
from raftmft.node.members.paused import time_text
from raftmft.text.amounts import duration_text, size_text
from raftmft.text.display import counted

Counts = Mapping[str, Unreferenced | None]
"""Each member's unreferenced content by the member's name, or None if it did not answer."""


def may_delete_former_content(counts: Counts) -> bool:
    """Returns whether any member has unreferenced content from before the restore, or did not say."""
    return any(count is None or count.former_chunks for count in counts.values())


def stored_effects(view: StateView, pause: Pause, drop_events: bool, now_ms: int) -> Impact:
    """Previews the effects that need a scan of the state: on waiting events, and of retention policies."""
    impact = Impact()
    _add_events(impact, view, pause, drop_events)
    _add_retention(impact, view, now_ms)
    return impact


async def complete(impact: Impact, machine: Machine, pause: Pause, counts: Counts, drop_events: bool,
                   now_ms: int) -> None:
    """Adds all other effects to the result of `stored_effects`."""
    later_lines, impact.lines = impact.lines, [
        f"The cluster was restored from {pause.source}, as of {time_text(pause.backup_ms)}."]
    _add_content(impact, machine, counts)
    impact.lines += later_lines
    await _add_schedules(impact, machine, pause, drop_events, now_ms)
    if overdue := [name async for name in Walk().over(machine.expectations.deadlines.passed(now_ms))]:
        impact.lines.append(f"Checks the past deadlines of {counted(len(overdue), 'expectation')} "
                            f"({some_of(overdue)}). Files that arrived after the backup are reported as missed.")
    await read_view(machine.path, lambda view: add_resumed_jobs(impact, view.pulls.jobs()))
    _add_syslog(impact, machine, pause)
    if period_s := machine.audit_expiry.period_s:
        impact.warnings.append(f"Deletes audit records that are older than {duration_text(period_s)}. First repeat any "
                               "legal hold or longer period that was set since the backup.")
    impact.warnings += [f"Takes over the backup target {target.name} ({target.settings.location}): this cluster will "
                        "write to it and prune it, and the old cluster will be refused."
                        for target in machine.backups.targets()]
    impact.warnings.append("If the cluster that made the backup is still running, do not resume this one: both would "
                           "run the same rules and use the same receivers.")


def _add_content(impact: Impact, machine: Machine, counts: Counts) -> None:
    known = {name: count for name, count in sorted(counts.items()) if count is not None}
    impact.count("unreferenced_chunks", Amount(sum(count.chunks for count in known.values()),
                                               sum(count.size for count in known.values())))
    for name, count in known.items():
        if count.chunks:
            former = f"; {size_text(count.former_size)} of it is from before the restore" * bool(count.former_chunks)
            impact.lines.append(f"Deletes about {size_text(count.size)} ({counted(count.chunks, 'chunk')}) that no "
                                f"file refers to from the disk of {name}{former}.")
        else:
            impact.lines.append(f"Deletes no content from the disk of {name}.")
    if names := [name for name, count in known.items() if count.former_chunks]:
        impact.warnings.append(f"The content from before the restore on {some_of(names)} may belong to files that are "
                               "newer than the backup, including files under a legal hold or write-once. To keep it, "
                               "copy the data directory first (docs/recovery/recover-cluster.md).")
    if names := [name for name in counts if name not in known]:
        impact.warnings.append(f"There is no answer from {some_of(names)}. Any content there that no file refers to "
                               "will be deleted too, even if it is newer than the backup.")
    if names := [name for name, count in known.items() if count.unreadable_indexes]:
        impact.lines.append(f"The index of a large file cannot be read on {some_of(names)}, so less may be deleted "
                            "than is shown; see raftmft file list --damaged.")
    impact.lines.append("A host that joins later with its old disk loses all content that is newer than the backup.")
    if may_delete_former_content(counts) and machine.pause.protects_files():
        impact.lines.append("Two keepers must run this command, because legal holds or write-once periods exist.")


def _add_events(impact: Impact, view: StateView, pause: Pause, drop_events: bool) -> None:
    old = dict(view.rows("SELECT rule, count(*) FROM events WHERE state = 'waiting' AND id <= ? GROUP BY rule",
                         pause.last_event))
    new = view.total("events WHERE state = 'waiting' AND id > ?", pause.last_event).number
    events = f"{counted(sum(old.values()), 'event')} from the backup ({some_of(old)})"
    if old and drop_events:
        impact.count("events", Amount(sum(old.values())))
        impact.lines.append(f"Drops {events}.")
    elif old:
        impact.count("repeated_events", Amount(sum(old.values())))
        impact.warnings.append(f"Delivers {events}, which the old cluster may have delivered already. To drop events "
                               "from the backup instead, add --drop-events.")
    if new:
        impact.lines.append(f"Delivers {counted(new, 'event')} from the time since the restore.")


def _add_retention(impact: Impact, view: StateView, now_ms: int) -> None:
    totals = dict.fromkeys(("files", "archived_files", "trash_and_versions"), Amount(0))
    for policy in view.policies.all():
        due = forecast(view.db, RetentionSet(policy.path), now_ms)
        for kind, number, size in (
                ("archived_files" if due.is_archived else "files", due.expiring_files, due.expiring_bytes),
                ("trash_and_versions", due.purged_files, due.purged_bytes)):
            totals[kind] = Amount(totals[kind].number + number, totals[kind].size + size)
        if due.expiring_files:
            files = Amount(due.expiring_files, due.expiring_bytes).text("files")
            impact.lines.append(f"Retention {'archives' if due.is_archived else 'deletes'} {files} in {policy.path}.")
        if due.purged_files:
            impact.lines.append(f"Retention purges {Amount(due.purged_files, due.purged_bytes).text('files')} from the "
                                f"trash and the versions of {policy.path}.")
    for kind, amount in totals.items():
        impact.count(kind, amount)
    if any(policy.life_ms or policy.trash_ms for policy in view.policies.all()):
        impact.warnings.append("Retention continues with the policies and legal holds of the backup. First repeat any "
                               "that were added or extended since.")


async def _add_schedules(impact: Impact, machine: Machine, pause: Pause, drop_events: bool, now_ms: int) -> None:
    async for name in Walk().over(machine.rules.all, QUERY_COST):
        if (rule := machine.rules.all.read(name)) is None or SCHEDULE not in triggers_of(rule.spec):
            continue
        with suppress(ValueError):  # The scheduler also skips a time zone that this host does not know.
            if (run := due_run(machine, rule, now_ms)) is None:
                continue
            what = f"the run of rule {rule.name} that was scheduled for {time_text(run.mark)}"
            if run.mark > pause.since_ms:
                impact.lines.append(f"Starts {what}. Earlier missed runs are skipped.")
            elif drop_events:
                impact.lines.append(f"Skips {what}.")
            else:
                impact.warnings.append(f"Starts {what}, which the old cluster may have run already. To skip it, add "
                                       "--drop-events.")


def _add_syslog(impact: Impact, machine: Machine, pause: Pause) -> None:
    if (receiver := machine.audit_archive.receiver()) is not None:
        impact.warnings.append(
            f"Sends the audit records after index {receiver.sent} to the syslog receiver {receiver.address}. After "
            f"index {pause.backup_index}, they differ from those of the old cluster. If the receiver has such records, "
            "start a new file there first, and verify the two logs separately (docs/recovery/recover-cluster.md).")
