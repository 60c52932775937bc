"""Delays the syncs of this process for `raftmft drill slow-disk`.

The functions of the `os` module are replaced, so that the journal, the chunk store and all other writers are affected
alike, and pay nothing until the first drill. SQLite's own syncs are not delayed.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable

DELAY_S = 3.0


class _SlowSync:
    def __init__(self, sync: Callable[[int], None]) -> None:
        self._sync = sync
        self.until = 0.0

    def __call__(self, fd: int) -> None:
        if (left_s := self.until - time.monotonic()) > 0:
            time.sleep(min(DELAY_S, left_s))
        self._sync(fd)


def delay_syncs(seconds: float) -> None:
    """Makes each sync wait DELAY_S for the next `seconds`. The delay ends without any further call."""
    for name in ("fsync", "fdatasync"):
        current = getattr(os, name)
        slow = current if isinstance(current, _SlowSync) else _SlowSync(current)
        slow.until = time.monotonic() + seconds
        setattr(os, name, slow)
