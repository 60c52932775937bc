"""Throttles long-running work in a thread, so that most of the CPU and the interpreter lock are left to clients."""

from __future__ import annotations

import time
from contextlib import suppress

import trio

from raftmft.raft.checkpointer import readers_awaited

WORK_SHARE = 0.2
"""The fraction of time that the work may use."""
SHORTEST_SLEEP_S = 0.01
LONGEST_SLEEP_S = 1.0


class CpuThrottle:
    """Limits a thread's CPU time to WORK_SHARE of the elapsed time."""

    def __init__(self) -> None:
        self._cpu_began_s = time.thread_time()
        self._began_s = time.monotonic()

    def rest(self) -> None:
        """Sleeps if the thread has used more than its share so far, unless a checkpoint waits for readers.

        Raises trio.Cancelled once the task that started the thread is cancelled, since nobody needs the result then.
        """
        with suppress(RuntimeError):  # no task started this thread
            trio.from_thread.check_cancelled()
        if readers_awaited.is_set():
            self._cpu_began_s = time.thread_time()
            self._began_s = time.monotonic()
        worked_s = time.thread_time() - self._cpu_began_s
        ahead_s = worked_s / WORK_SHARE - (time.monotonic() - self._began_s)
        if ahead_s > SHORTEST_SLEEP_S:
            time.sleep(min(ahead_s, LONGEST_SLEEP_S))
