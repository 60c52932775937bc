"""Says what a run of a job would do. It only lists the server, and proposes no command."""

from __future__ import annotations

from collections import Counter
from typing import NamedTuple

from raftmft.core.machine.state_machine import Machine
from raftmft.core.names import path_text, text_of
from raftmft.core.pulls.jobs import Job
from raftmft.features.pulls.fetcher import Fetcher
from raftmft.features.pulls.listing import list_source, sliced
from raftmft.features.pulls.planning import BEFORE_RESTORE, EXISTS, Action, Decision, Planner, oldest_first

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


async def dry_run(machine: Machine, job: Job, fetcher: Fetcher, limit: int) -> DryRun:
    """Returns the plan of a run on request. Raises RemoteError."""
    planner = Planner(machine, job, retries_at_once=True)
    listing = await list_source(fetcher, job.settings, planner.selection)
    decisions = [_foreseen(planner, planner.decide(listing, key)) async for key in sliced(listing.files)]
    decisions.sort(key=lambda decision: (_RANKS[decision.action], oldest_first(decision)))
    files = [_planned(planner, decision) for decision in decisions[:limit]]
    files += [PlannedFile(path, None, None, Action.PROBLEM.value, reason) for path, reason in listing.problems[:limit]]
    files.sort(key=lambda file: _RANKS[Action(file.action)])
    counts = Counter(decision.action for decision in decisions)
    counts[Action.PROBLEM] += len(listing.problems)
    return DryRun(files[:limit], {action.value: counts[action] for action in Action})


def _foreseen(planner: Planner, decision: Decision) -> Decision:
    """Adds what a run finds out only when it acts on a decision."""
    if decision.action == Action.TAKE and planner.is_skipped(decision.file):
        return Decision(decision.file, Action.SKIP, EXISTS)
    return decision._replace(action=Action.PROBLEM) if decision.reason == BEFORE_RESTORE else decision


def _planned(planner: Planner, decision: Decision) -> PlannedFile:
    file = decision.file
    target = path_text(planner.selection.local_path(file.path)) if decision.action == Action.TAKE else ""
    return PlannedFile(text_of(file.path), file.size, file.mtime, decision.action.value, decision.reason, target)
