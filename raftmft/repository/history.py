"""Decides which snapshots are in a cluster's history.

A snapshot is *diverged* unless it is known to show an earlier state of the cluster. After a restore, that applies to
all snapshots that are newer than the restored state. They may have the only copy of some files, so the generations of a
prune never apply to them. Only the cluster's ancestors (core/ancestors.py) and the snapshot itself decide this, and it
therefore does not matter where the cluster was restored from, or when the target was added.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from raftmft.repository.snapshots import Snapshot

NEWER = "newer than the state that was restored or recovered"
FOREIGN = "made by another cluster"
UNKNOWN = "unreadable, and from before the restore or recovery"


@dataclass(frozen=True, slots=True)
class ClusterAncestry:
    """A cluster's id, and for each of its ancestors the last Raft index that they share."""

    cluster_id: str
    ancestors: Mapping[str, int] = field(default_factory=dict)

    def divergence(self, snapshot: Snapshot) -> str:
        """Returns why the snapshot is diverged, or "" if it is in this history."""
        info = snapshot.info
        if info.cluster_id == self.cluster_id:
            return ""
        if info.cluster_id not in self.ancestors:
            return FOREIGN
        return NEWER if info.index > self.ancestors[info.cluster_id] else ""


def history_of(snapshot: Snapshot) -> ClusterAncestry:
    """Returns the history of the cluster that made the snapshot."""
    return ClusterAncestry(snapshot.info.cluster_id, snapshot.ancestors)


def is_related(one: Snapshot, other: Snapshot) -> bool:
    """Returns whether two snapshots descend from the same cluster."""
    return not {one.info.cluster_id, *one.ancestors}.isdisjoint({other.info.cluster_id, *other.ancestors})


def continues(later: Snapshot, earlier: Snapshot) -> bool:
    """Returns whether the state in `later` is known to have developed from that in `earlier`."""
    return later.info.index > earlier.info.index and not history_of(later).divergence(earlier)
