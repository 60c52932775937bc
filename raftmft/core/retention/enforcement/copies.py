"""Bounds what one path can put into a default trash. Requires feature level 16.

A mount or a database rewrites a file thousands of times. A default trash therefore keeps at most MAX_COPIES of a path.
It gives up the copy that was the file's content for the shortest time, and never the oldest or the newest. A
long-standing content thus survives any number of quick rewrites. The copies from such a burst are also *surplus*:
when space runs short, they are purged before any other file.
"""

from __future__ import annotations

from itertools import pairwise
from typing import NamedTuple

from raftmft.core.retention.enforcement.policies import Policies

MAX_COPIES = 50
BURST_COPIES = 4
BURST_MS = 3_600_000
"""A path is being rewritten in a burst if it has got BURST_COPIES copies within this time."""


class TrashCopy(NamedTuple):
    """An entry of the trash. `gone_ms` is when it stopped being the file's content, on the retention clock."""

    version: int
    gone_ms: int


def limit_copies(policies: Policies, tree: int, path: str, now_ms: int) -> int:
    """Marks surplus copies after a path has got a new one. Returns the version to purge, or 0 if there is none."""
    latest = policies.rows(
        "SELECT version, gone_ms FROM (SELECT * FROM kept WHERE tree = ? AND path = ? ORDER BY at DESC, version DESC "
        "LIMIT ?) WHERE file = 0 AND gone_ms <= ?",
        tree,
        path,
        2 * MAX_COPIES,
        now_ms,
    )
    copies = [*map(TrashCopy._make, reversed(latest))]
    if len(copies) >= BURST_COPIES and now_ms - copies[-BURST_COPIES].gone_ms < BURST_MS:
        policies.rows("UPDATE kept SET is_surplus = 1 WHERE version = ?", copies[-2].version)
    if len(copies) <= MAX_COPIES:
        return 0
    lifetimes_ms = {copy.version: copy.gone_ms - before.gone_ms for before, copy in pairwise(copies[:-1])}
    return min(lifetimes_ms, key=lifetimes_ms.__getitem__)
