"""Reserves file descriptors, so that unauthenticated connections cannot use up the `ulimit -n` limit.

Listeners leave the last KEPT descriptors to the store, the journal, snapshots and links to other members, because a
node stops if its journal cannot open a new segment. Work for connections that were already accepted may use the first
half of them.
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


def are_exhausted(newest: int) -> bool:
    """Like `are_few`, for the half of the reserve that nothing may occupy on behalf of a client."""
    return are_few(newest - KEPT // 2)


def share(most: int) -> int:
    """Returns how many files a cache may keep open: `most`, but not more than an eighth of the descriptor limit."""
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return most if soft == resource.RLIM_INFINITY else max(1, min(most, soft // 8))
