"""The kinds of drills, and when one has passed."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

from raftmft.drill.linearizable import Undecided, violation
from raftmft.drill.traffic import Record
from raftmft.text.display import counted


@dataclass(frozen=True, slots=True)
class Kind:
    """`may_cut`: sessions on the member that fails, or through it, may end with it."""

    what: str
    may_cut: bool


KINDS = {
    "kill-leader": Kind("The leader's processes end at once, without a word, and start again later.", True),
    "kill-node": Kind("A follower's processes end at once, without a word, and start again later.", True),
    "pause": Kind("A member stands still with its connections open, and goes on later.", True),
    "disk-full": Kind("A member behaves as if its disk were full. The disk is not really filled.", False),
    "rolling-restart": Kind("Each member in turn stops as at SIGTERM, and starts again.", False),
    "restore-backup": Kind("A backup is restored into a scratch cluster, where the drill's user logs in and finds name "
                           "and size of each earlier upload. The content of files is in no backup.", False),
    "partition": Kind("A member is cut off from the others, but not from clients, for a while.", True),
}


def judge(kind: str, record: Record, lost: Sequence[str], torn: Sequence[str], troubles: Sequence[str],
          max_gap_s: float) -> dict[str, Any]:
    """The figures of one drill, and the `reasons` why it has not passed. `troubles`: what else went wrong."""
    times = sorted(at for at in record.acknowledged if at < record.ended)
    gap_s = max(later - at for at, later in pairwise([record.began, *times, record.ended]))
    try:
        disorder = violation(record.history)
    except Undecided as undecided:
        disorder = f"linearizability could not be decided: {undecided}"
    failed, seconds = record.failures.total(), Counter(int(at - record.began) for at in times)
    reasons = [*troubles, *(reason for holds, reason in (
        (lost, f"{counted(len(lost), 'acknowledged file')} lost"),
        (torn, f"{counted(len(torn), 'file')} visible in part"),
        (disorder, str(disorder)),
        (failed and not KINDS[kind].may_cut, f"{counted(failed, 'transfer')} failed"),
        (gap_s > max_gap_s or not times, f"no upload was acknowledged for {gap_s:.1f} s")) if holds)]
    return {"passed": not reasons, "reasons": reasons, "uploads": len(record.acknowledged), "failed": failed,
            "failures": dict(record.failures), "lost": list(lost), "torn": list(torn), "linearizable": not disorder,
            "checked_operations": len(record.history), "longest_gap_s": round(gap_s, 2),
            "each_second": [seconds[second] for second in range(int(record.ended - record.began))]}
