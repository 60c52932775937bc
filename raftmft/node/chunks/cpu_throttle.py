"""Long work in a thread that leaves most of a core, and the interpreter, to the clients."""

from __future__ import annotations

import time

WORK_SHARE = 0.2
"""The part of the time that such work may take."""
LEAST_SLEEP_S, LONGEST_SLEEP_S = 0.01, 1.0


class CpuThrottle:
    """Keeps a thread's work to WORK_SHARE of the time."""

    def __init__(self) -> None:
        self._worked_s, self._began_s = time.thread_time(), time.monotonic()

    def rest(self) -> None:
        """Sleeps as long as the thread has worked too much for the time that has passed."""
        worked = time.thread_time() - self._worked_s
        ahead = worked / WORK_SHARE - (time.monotonic() - self._began_s)
        if ahead > LEAST_SLEEP_S:
            time.sleep(min(ahead, LONGEST_SLEEP_S))
