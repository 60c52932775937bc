"""Reserves file descriptors, so that unauthenticated connections cannot use up the `ulimit -n` limit.

Listeners leave the last KEPT descriptors to the store, the journal, snapshots and links to other members, because a
node stops if its journal cannot open a new segment.
"""

from __future__ import annotations

import resource

KEPT = 64
"""The number of reserved descriptors. Segments that stay open for reading are limited separately, by `share`."""


def are_few(newest: int) -> bool:
    """Whether `newest`, the most recently opened descriptor, is among the last KEPT that this process may have.

    The kernel assigns the lowest free number, so all lower ones are in use.
    """
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return soft != resource.RLIM_INFINITY and newest >= soft - KEPT


def share(most: int) -> int:
    """Returns how many files a cache may keep open: `most`, but not more than an eighth of the descriptor limit."""
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return most if soft == resource.RLIM_INFINITY else max(1, min(most, soft // 8))
