"""What a cluster refuses when its members run out of space for metadata. See "A full disk" in node/DESIGN.md."""

from __future__ import annotations

from collections.abc import Sequence
from enum import IntEnum


class Shortage(IntEnum):
    """How little space a member has for its Raft log and its state."""

    NONE = 0
    SEVERE = 1
    CRITICAL = 2


EFFECTS = {
    Shortage.SEVERE: "the disk reserve is almost used up, so clients can only log in, list and delete; delete files or "
    "enlarge the disks",
    Shortage.CRITICAL: "the disk reserve is almost used up, so clients can only log in, list and delete, and frequent "
    "logins are refused; delete files or enlarge the disks",
}


def of_cluster(reachable: Sequence[int], voters: int) -> Shortage:
    """Returns the worst shortage in the best majority, given those of the reachable voters."""
    best_majority = sorted(reachable)[: voters // 2 + 1]
    return Shortage(min(Shortage.CRITICAL, max(best_majority, default=0)))
