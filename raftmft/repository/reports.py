"""Describes snapshots and the results of maintenance as JSON values of bounded size, for commands and the admin API."""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import asdict
from typing import TYPE_CHECKING, Any

from raftmft.core.audit.formats import iso
from raftmft.repository.errors import ObjectDamaged
from raftmft.repository.history import ClusterAncestry, history_of
from raftmft.repository.repository import Repository
from raftmft.repository.snapshots import Snapshot, list_snapshots, snapshot_ids
from raftmft.text.display import clipped

if TYPE_CHECKING:
    from raftmft.repository.prune import PruneReport
    from raftmft.repository.verify import VerifyReport

MAX_LISTED_IDS = 200
MAX_DIVERGED = 20
MAX_PROBLEMS = 30
MAX_PROBLEM_CHARS = 600


def listing(
    repository: Repository,
    newest: int,
    damaged: Collection[str] = (),
    history: ClusterAncestry | None = None,
    check: Callable[[list[Snapshot]], set[str]] | None = None,
) -> dict[str, Any]:
    """Describes the `newest` snapshots, oldest first. `damaged` are the ids that a verification has reported.

    `history` is that of the cluster that prunes. By default, it is taken from the owner's snapshots. `check`
    finds further damaged snapshots.
    """
    repository.check_identity()
    snapshots, problems = list_snapshots(repository, newest=newest)
    damaged = {*damaged, *(check(snapshots) if check and snapshots else ())}
    history = history or _owners_history(repository, snapshots)
    return {
        "snapshots": [_described(snapshot, damaged, history) for snapshot in snapshots],
        "total": len(snapshot_ids(repository)),
        "problems": bounded(problems),
    }


def of_prune(report: PruneReport) -> dict[str, Any]:
    """Describes a prune. `removed_snapshots` has the ids of the newest removed snapshots.

    `diverged_snapshots` lists the newest diverged snapshots, which are kept.
    """
    diverged = [{"id": name, "reason": reason} for name, reason in sorted(report.diverged.items())[-MAX_DIVERGED:]]
    return asdict(report) | {
        "kept": len(report.kept),
        "removed": len(report.removed),
        "removed_snapshots": report.removed[-MAX_LISTED_IDS:],
        "diverged": len(report.diverged),
        "diverged_snapshots": diverged,
        "problems": bounded(report.problems),
    }


def of_verification(report: VerifyReport) -> dict[str, Any]:
    """Describes a verification. `affected_snapshots` has the ids of the newest damaged snapshots."""
    return asdict(report) | {
        "affected": len(report.affected),
        "incomplete": len(report.incomplete),
        "affected_snapshots": report.affected[-MAX_LISTED_IDS:],
        "problems": bounded(report.problems),
    }


def _owners_history(repository: Repository, snapshots: list[Snapshot]) -> ClusterAncestry | None:
    try:
        owner = repository.owner()
    except ObjectDamaged:
        return None
    return next(
        (history_of(one) for one in reversed(snapshots) if owner and one.info.cluster_id == owner.cluster_id), None
    )


def _described(snapshot: Snapshot, damaged: Collection[str], history: ClusterAncestry | None) -> dict[str, Any]:
    info = snapshot.info
    state = "damaged" if snapshot.id in damaged else "incomplete" if snapshot.missing else "good"
    return {
        "id": snapshot.id,
        "time": iso(info.time_ms),
        "state": state,
        "cluster": info.cluster,
        "cluster_id": info.cluster_id,
        "index": info.index,
        "users": info.users,
        "files": info.files,
        "file_bytes": info.file_bytes,
        "audit_records": info.audit_records,
        "audit_head": info.audit_head,
        "missing_chunks": snapshot.missing,
        "lost_chunks": snapshot.lost,
        "diverged": history.divergence(snapshot) if history else "",
    }


def bounded(problems: list[str]) -> list[str]:
    """Limits the number and the length of lines."""
    more = [f"{len(problems) - MAX_PROBLEMS} more lines are omitted"] if len(problems) > MAX_PROBLEMS else []
    return [clipped(problem, MAX_PROBLEM_CHARS) for problem in problems[:MAX_PROBLEMS]] + more
