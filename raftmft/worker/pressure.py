"""Measures how busy a worker process is. The figures are coarse, so that an idle worker has no change to report."""

from __future__ import annotations

import time

from raftmft.coordination.scores import FULL_LAG_MS

STEP_PERCENT = 5
STEP_MS = 20
IDLE_CPU = 0.01
"""A worker that uses less than this part of a core is idle, however long it waits for one."""


class WorkerPressure:
    """Collects the measurements between two calls of `take`. Times are from the event loop's clock."""

    def __init__(self, now: float) -> None:
        self._taken_at = now
        self._cpu_s = time.process_time()
        self._waited_s = _waited_s()
        self._lags_ms: list[float] = []

    def note_lag(self, lag_s: float) -> None:
        """Records how late a timer ran."""
        self._lags_ms.append(max(0.0, min(1000 * lag_s, FULL_LAG_MS)))

    def take(self, now: float) -> tuple[int, int]:
        """Returns the percentage of the time for which the worker used or awaited a core, and its average lag in ms.

        Waiting counts because a worker that gets only a part of a core is saturated when it uses that part.
        """
        cpu_s = time.process_time()
        waited_s = _waited_s()
        elapsed_s = now - self._taken_at
        used = (cpu_s - self._cpu_s) / elapsed_s
        wanted = min(1.0, used + max(0.0, waited_s - self._waited_s) / elapsed_s)
        lag_ms = sum(self._lags_ms) / max(1, len(self._lags_ms))
        self._taken_at = now
        self._cpu_s = cpu_s
        self._waited_s = waited_s
        self._lags_ms = []
        if used < IDLE_CPU:
            return 0, 0
        return STEP_PERCENT * round(100 * wanted / STEP_PERCENT), STEP_MS * int(lag_ms / STEP_MS)


def _waited_s() -> float:
    """Returns how long the main thread has waited for a core, or 0 if the kernel does not count that."""
    try:
        with open("/proc/self/schedstat", "rb", buffering=0) as file:
            return int(file.read().split()[1]) / 1e9
    except OSError, ValueError, IndexError:
        return 0.0
