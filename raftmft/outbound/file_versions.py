"""Notices changes of a local file, for imports and for pull jobs on mounts.

A writer can allocate the whole size in advance and set the mtime back, but it cannot set the ctime.
"""

from __future__ import annotations

import os
import time

TICK_S = 0.02
"""Two changes within this time can get the same ctime."""
COARSE_TICK_S = 2.0
"""The same time for file systems with whole seconds."""


def version_of(status: os.stat_result) -> tuple[int, int, int, int]:
    """Returns a value that changes with the file's content, and also with its attributes and links."""
    return status.st_size, status.st_mode, status.st_mtime_ns, status.st_ctime_ns


def await_tick(status: os.stat_result) -> None:
    """Blocks until any further change would give the file another ctime. Call it before reading."""
    tick_s = TICK_S if status.st_ctime_ns % 10**9 else COARSE_TICK_S
    if abs(age_s := time.time() - status.st_ctime) < tick_s:
        time.sleep(tick_s - age_s)
