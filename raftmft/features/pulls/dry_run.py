"""Says what a run of a job would do. It proposes no command."""

from __future__ import annotations

from collections import Counter
from typing import NamedTuple

from raftmft.core.fs.admission import Space, check_name, check_size, check_space
from raftmft.core.identity.access import rights
from raftmft.core.identity.access.permissions import Principal
from raftmft.core.machine.state_machine import Machine
from raftmft.core.names import path_text, text_of
from raftmft.core.pulls.files import RemoteFile
from raftmft.core.pulls.jobs import REPLACE, StoredPullJob
from raftmft.core.state import Refuse
from raftmft.features.pulls import subdirectories
from raftmft.features.pulls.directories import Directories
from raftmft.features.pulls.listing import PullListing, sliced
from raftmft.features.pulls.planning import BEFORE_RESTORE, EXISTS, Action, Planner, PullDecision, oldest_first

_RANKS = {action: rank for rank, action in enumerate(Action)}


class PlannedFile(NamedTuple):
    """A remote file, one of Action, and the reason for it. `target` is where a file to take would be stored."""

    path: str
    size: int | None
    mtime: int | None
    action: str
    reason: str
    target: str = ""


class DryRun(NamedTuple):
    """`files` are in the order of Action, and may be limited. `counts` has the number of all files for each action."""

    files: list[PlannedFile]
    counts: dict[str, int]
    warnings: list[str]


async def dry_run(
    machine: Machine, job: StoredPullJob, listing: PullListing, directories: Directories, limit: int
) -> DryRun:
    """Returns the plan of a run on request. It has every listed entry, and the files that the run finds lost."""
    planner = Planner(machine, job, directories, retries_at_once=True)
    survey = await planner.survey(listing)
    decisions = [_foreseen(machine, job, planner, planner.decide(listing, key)) async for key in sliced(listing.files)]
    decisions.sort(key=lambda decision: (_RANKS[decision.action], oldest_first(decision)))
    problems = [
        *(
            (text_of(record.path), f"it is lost: {reason}")
            for reason, records in survey.lost.items()
            for record in records
        ),
        *listing.problems,
    ]
    files = [_planned(planner, decision) for decision in decisions[:limit]]
    files += [PlannedFile(path, None, None, Action.PROBLEM.value, reason) for path, reason in problems[:limit]]
    files += [
        PlannedFile(text_of(path), None, None, Action.IGNORE.value, reason) for path, reason in listing.ignored[:limit]
    ]
    files.sort(key=lambda file: _RANKS[Action(file.action)])
    counts = Counter(decision.action for decision in decisions)
    counts.update({Action.PROBLEM: len(problems), Action.IGNORE: len(listing.ignored)})
    warnings = {
        *subdirectories.of_names(job.settings),
        *await subdirectories.of_listing(job.name, job.settings, listing, directories),
    }
    return DryRun(files[:limit], {action.value: counts[action] for action in Action}, sorted(warnings))


def _foreseen(machine: Machine, job: StoredPullJob, planner: Planner, decision: PullDecision) -> PullDecision:
    """Adds what a run finds out only when it acts on a decision."""
    file = decision.file
    if decision.action == Action.TAKE:
        if planner.is_skipped(file):
            return PullDecision(file, Action.SKIP, EXISTS)
        if not planner.comparable(file.key(job.settings.connection)):
            try:
                _check_limits(machine, job, planner, file)
            except Refuse as refusal:
                return PullDecision(file, Action.PROBLEM, refusal.rejection.text)
    return decision._replace(action=Action.PROBLEM) if decision.reason == BEFORE_RESTORE else decision


def _check_limits(machine: Machine, job: StoredPullJob, planner: Planner, file: RemoteFile) -> None:
    """Raises Refuse if the user's rights or limits would refuse this file, even if it were the only one."""
    user = job.settings.user
    namespace = machine.namespace
    profile = machine.profiles.of(user)
    rule = profile.view.rule(planner.selection.local_path(file.path))
    rights.need(rule.rights, rights.WRITE)
    check_name(profile, file.name)
    check_size(profile, file.size)
    if job.settings.if_exists != REPLACE and file.key(job.settings.connection) not in machine.pulls.partials(job):
        check_space(Space(namespace.quota(Principal(0, "", "", job.uid, user, 0, 1), rule.mount.tree), file.size, 1))


def _planned(planner: Planner, decision: PullDecision) -> PlannedFile:
    file = decision.file
    target = path_text(planner.selection.local_path(file.path)) if decision.action == Action.TAKE else ""
    return PlannedFile(text_of(file.path), file.size, file.mtime, decision.action.value, decision.reason, target)
