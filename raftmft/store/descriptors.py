"""Reserves file descriptors, so that unauthenticated connections cannot use up the `ulimit -n` limit.

Listeners leave the last KEPT descriptors to the store, the journal, snapshots and links to other members, because a
node stops if its journal cannot open a new segment.
"""

from __future__ import annotations

import resource

KEPT = 64
"""Of these, up to an eighth of what is allowed are segments that stay open to be read."""


def are_few(newest: int) -> bool:
    """Whether the descriptor that was opened last is among the last KEPT that this process may have. The system gives
    the lowest number that is free, so that all below it are in use.
    """
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return soft != resource.RLIM_INFINITY and newest >= soft - KEPT


def share(most: int) -> int:
    """How many files may stay open for speed alone: `most`, or an eighth of what is allowed."""
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return most if soft == resource.RLIM_INFINITY else max(1, min(most, soft // 8))
