"""The kinds of drills, and the criteria for passing one."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from itertools import pairwise
from typing import Any

from raftmft.drill.linearizable import Undecided, violation
from raftmft.drill.traffic import TrafficRecord
from raftmft.immutable import immutable
from raftmft.text.display import counted


@immutable
class DrillKind:
    """A kind of drill. With `may_cut`, sessions on or through the failing member are allowed to end."""

    what: str
    may_cut: bool
    detection_s: int = 0
    """The time that the cluster may take to notice the fault. It is added to the longest gap that passes."""
    min_fault_s: int = 0
    """The shortest fault in which a cluster that did not react would fail the drill."""


LOSE_ZONE = "lose-zone"
KINDS = {
    "kill-leader": DrillKind("The leader's processes are killed without warning, and restarted later.", True),
    "kill-node": DrillKind("A follower's processes are killed without warning, and restarted later.", True),
    "pause": DrillKind("A member is frozen with its connections open, and resumed later.", True),
    "disk-full": DrillKind("A member behaves as if its disk were full. The disk is not actually filled.", False),
    "slow-disk": DrillKind(
        "Each sync of a member's log and content takes 3 s. The status must report the member, and "
        "another one must lead.",
        True,
        detection_s=5,
        min_fault_s=20,
    ),
    "rolling-restart": DrillKind("Each member in turn is stopped gracefully, as by SIGTERM, and restarted.", False),
    "restore-backup": DrillKind(
        "A backup of the state, without file content, is restored into a paused scratch cluster, "
        "where the drill's user checks the name and size of each earlier upload.",
        False,
    ),
    "partition": DrillKind("A member is cut off from the others, but not from clients, for a while.", True),
    LOSE_ZONE: DrillKind(
        "All members of a zone are killed at the same moment, and restarted later. While they are down, small and "
        "large uploads must succeed at each remaining address, and every earlier upload must be readable.",
        True,
        min_fault_s=20,
    ),
}


def judge(
    kind: str, record: TrafficRecord, lost: Sequence[str], torn: Sequence[str], errors: Sequence[str], max_gap_s: float
) -> dict[str, Any]:
    """Returns the figures of one drill, and the `reasons` why it failed. `errors` are other errors that occurred."""
    times = sorted(at for at in record.acknowledged if at < record.ended)
    gap_s = max(later - at for at, later in pairwise([record.began, *times, record.ended]))
    try:
        disorder = violation(record.history)
    except Undecided as undecided:
        disorder = f"linearizability could not be decided: {undecided}"
    failed = record.failures.total()
    seconds = Counter(int(at - record.began) for at in times)
    reasons = [
        *errors,
        *(
            reason
            for holds, reason in (
                (lost, f"{counted(len(lost), 'acknowledged file')} lost"),
                (torn, f"{counted(len(torn), 'file')} partially visible"),
                (disorder, str(disorder)),
                (failed and not KINDS[kind].may_cut, f"{counted(failed, 'transfer')} failed"),
                (
                    gap_s > max_gap_s + KINDS[kind].detection_s or not times,
                    f"no upload was acknowledged for {gap_s:.1f} s",
                ),
            )
            if holds
        ),
    ]
    return {
        "passed": not reasons,
        "reasons": reasons,
        "uploads": len(record.acknowledged),
        "failed": failed,
        "failures": dict(record.failures),
        "lost": list(lost),
        "torn": list(torn),
        "linearizable": not disorder,
        "checked_operations": len(record.history),
        "longest_gap_s": round(gap_s, 2),
        "each_second": [seconds[second] for second in range(int(record.ended - record.began))],
    }
