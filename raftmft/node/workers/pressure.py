"""Measures how busy this node is: its workers, its own process and its host (coordination/scores.py).

The *lag* is how late the event loop runs a timer. Raft's heartbeats and all requests are delayed as much.
"""

from __future__ import annotations

import itertools
import time
from collections.abc import Callable, Collection

import trio

from raftmft.coordination.scores import FULL_LAG_MS
from raftmft.coordination.swim import ActivityReport
from raftmft.node.host.cpu_limits import CpuLimits, CpuUsage
from raftmft.node.runtime.meters import LOOP_LAG
from raftmft.node.workers.workers import Worker
from raftmft.wakeups import beat

SAMPLE_EVERY_S = 0.25
"""Half of the shortest election timeout, so that a stall that can cause an election is never missed."""
SAMPLES_PER_HOST_SAMPLE = 4
SMOOTHING = 0.2
"""The weight of a new sample. A change takes about 2.5 s to show fully, so a login or a short file does not count."""
MAX_LAG_MS = 2 * FULL_LAG_MS
"""A longer delay counts as this much, so that a single stall does not look like overload."""


class PressureMeter:
    """Keeps moving averages of the measurements. `workers` returns the live workers."""

    def __init__(self, workers: Callable[[], Collection[Worker]]) -> None:
        self._workers = workers
        self._workers_cpu = self._node_cpu = self._host_cpu = self._quota_cpu = self._lag_ms = 0.0
        self._host = self._quota = CpuUsage()

    def activity(self, arrivals: int, burst: int) -> ActivityReport:
        """Returns the averages and the current number of idle sessions."""
        return ActivityReport(
            idle_sessions=sum(
                min(worker.idle_sessions, worker.load) for worker in self._workers() if worker.idle_sessions
            ),
            arrivals=arrivals,
            burst=burst,
            workers_percent=round(100 * self._workers_cpu),
            node_percent=round(100 * self._node_cpu),
            host_percent=round(100 * self._host_cpu),
            quota_percent=round(100 * self._quota_cpu),
            lag_ms=round(self._lag_ms),
            host_id=self._host.id,
            quota_id=self._quota.id,
        )

    async def run(self) -> None:
        """Records samples until it is cancelled."""
        limits = CpuLimits()
        for number in itertools.count():
            began = trio.current_time()
            cpu_s = time.thread_time()
            due = await beat(SAMPLE_EVERY_S)
            now = trio.current_time()
            workers = self._workers()
            lag_s = max(0.0, now - due)
            count = max(1, len(workers))
            LOOP_LAG.observe(lag_s)
            if number % SAMPLES_PER_HOST_SAMPLE == 0:
                self._host, self._quota = limits.sample(now)
            for worker in workers:
                worker.check_progress()
            workers_lag_ms = sum(FULL_LAG_MS if worker.is_stalled else worker.lag_ms for worker in workers) / count
            lag_ms = min(MAX_LAG_MS, max(1000 * lag_s, workers_lag_ms))
            self._lag_ms += SMOOTHING * (lag_ms - self._lag_ms)
            self._host_cpu += SMOOTHING * (self._host.used - self._host_cpu)
            self._quota_cpu += SMOOTHING * (self._quota.used - self._quota_cpu)
            self._node_cpu += SMOOTHING * ((time.thread_time() - cpu_s) / (now - began) - self._node_cpu)
            self._workers_cpu += SMOOTHING * (sum(worker.cpu for worker in workers) / count - self._workers_cpu)
