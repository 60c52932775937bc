"""Schedules the reclaiming of disk space while clients are being served. store/reclaim.py does the actual work.

The task sleeps until chunks are dropped. It then reclaims their space at a limited rate, and more slowly while client
traffic is high. An open segment cannot be reclaimed, so its writer is asked to finish it if it contains a lot of
garbage. Once nothing has been stored for IDLE_S, segments with less garbage are finished too, and writers release their
preallocated space. The task then sleeps until something is stored or dropped.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable

import trio

from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.node.workers.workers import Worker
from raftmft.store.disk import SegmentStore
from raftmft.store.errors import StoreBroken
from raftmft.store.format import parse_segment_name
from raftmft.wire.worker.chunks import TidySegment

log = logging.getLogger(__name__)

SETTLE_S = 2.0
"""The pause between a drop and the work: many come together."""
IDLE_S = 30.0
MOST_BYTES_S = 50 << 20
"""What is rewritten at most."""
WORK_SHARE = 0.3
"""The part of a core that reclaiming may take."""
BUSY_BYTES_S, BUSY_FACTOR = 10 << 20, 5
"""While clients move more than this, reclaiming is slower by the factor."""
SHORTEST_NAP_S, LONGEST_NAP_S = 0.005, 0.25
MOST_CREDIT_S = 0.02
"""Time that went by without work and may be worked later: the loop has to wait for a thread that works on and on."""
FINISH_BUSY, FINISH_IDLE = 16 << 20, 1 << 20
"""Garbage in an open segment that is worth finishing it."""
AHEAD = 1 << 20
"""What an open segment may take beyond its content while nothing is stored."""
ANSWER_LIMIT_S = 10.0


class Reclaimer:
    """Reclaims disk space in the background. `run` must be running.

    `workers` returns the live workers, and `uploads_of` the running uploads of a writer, by its name. `client_bytes_s`
    returns the clients' transfer rate. `damaged` is called for each damaged local copy.
    """

    def __init__(self, storage: SegmentStore, workers: Callable[[], list[Worker]],
                 uploads_of: Callable[[str], set[int]], client_bytes_s: Callable[[], float],
                 damaged: Callable[[bytes], None], *, idle_s: float = IDLE_S, settle_s: float = SETTLE_S) -> None:
        self._storage, self._workers, self._uploads_of = storage, workers, uploads_of
        self._client_bytes_s, self._idle_s, self._settle_s = client_bytes_s, idle_s, settle_s
        self._wake = trio.Event()
        self._wake.set()
        self._awaited: dict[str, set[int]] = {}
        self._has_waste = True  # a restart may have come in the middle
        storage.on_waste = self._dropped
        storage.reclaimer.on_damaged = lambda chunk_id: trio.from_thread.run_sync(damaged, chunk_id)
        storage.reclaimer.is_settled = self._is_settled

    def stored(self) -> None:
        """Something was stored, here or elsewhere: writers are not idle."""
        self._wake.set()

    def _dropped(self) -> None:
        self._has_waste = True
        self._wake.set()

    async def run(self) -> None:
        """Until cancelled; a step that is under way ends cleanly. StoreBroken: the node must stop."""
        is_idle = True
        while True:
            with trio.move_on_after(float("inf") if is_idle else self._idle_s) as waiting:
                await self._wake.wait()
            is_idle = waiting.cancelled_caught
            if not is_idle:
                await trio.sleep(self._settle_s)
                self._wake = trio.Event()
            if self._has_waste or is_idle:
                self._has_waste = False
                await self._tidy(is_idle=is_idle)
                await self._reclaim()
            await trio.to_thread.run_sync(self._storage.usage)  # so that it is known

    async def _reclaim(self) -> None:
        try:
            while await trio.to_thread.run_sync(
                    self._storage.reclaim, Pace(lambda: self._client_bytes_s() > BUSY_BYTES_S)):
                pass
        except StoreBroken:
            raise
        except (RaftmftError, OSError) as error:
            log.error("cannot reclaim disk space: %s", error)

    async def _tidy(self, *, is_idle: bool) -> None:
        """Asks the writers of open segments to finish them, or to give back what they allocated ahead, if it is worth
        it.
        """
        wishes: dict[str, bool] = {}
        segments = await trio.to_thread.run_sync(self._storage.space.open_segments)
        for segment, (garbage, waste) in segments.items():
            writer = (parse_segment_name(segment) or ("",))[0]
            if garbage >= (FINISH_IDLE if is_idle else FINISH_BUSY):
                wishes[writer] = True
            elif is_idle and waste >= AHEAD:
                wishes.setdefault(writer, False)
        if self._storage.writer.name in wishes:
            await trio.to_thread.run_sync(self._storage.tidy, wishes[self._storage.writer.name])
        for worker in self._workers():
            if worker.name in wishes:
                try:
                    with trio.fail_after(ANSWER_LIMIT_S):
                        await worker.link.request(TidySegment(wishes[worker.name]))
                except (RaftmftError, trio.TooSlowError, trio.BrokenResourceError, trio.ClosedResourceError) as error:
                    log.info("worker %d did not close its open segment: %s", worker.number, error,
                             extra=fields(worker=worker.number))

    def _is_settled(self, segment: str) -> bool:
        """Whether every upload has ended that may have appended to a finished segment. For any thread."""
        writer = (parse_segment_name(segment) or ("",))[0]
        if not any(worker.name == writer for worker in self._workers()):
            return False  # this node's own, or adopted soon, and then all of it is named
        running = self._uploads_of(writer)
        awaited = self._awaited.setdefault(segment, running)
        awaited &= running
        if not awaited:
            del self._awaited[segment]
        return not awaited


class Pace:
    """Called by one thread before it handles so many bytes: holds it to the shares above. Raises trio.Cancelled once
    the task that waits for the thread is cancelled.
    """

    def __init__(self, is_busy: Callable[[], bool]) -> None:
        self._is_busy = is_busy
        self._free_at_s, self._worked_s = time.monotonic(), -1.0

    def __call__(self, size: int) -> None:
        trio.from_thread.check_cancelled()
        before, self._worked_s = self._worked_s, time.thread_time()
        worked_s = self._worked_s - before if before >= 0 else 0.0
        cost_s = max(size / MOST_BYTES_S, worked_s / WORK_SHARE) * (BUSY_FACTOR if self._is_busy() else 1)
        self._free_at_s = max(time.monotonic() - MOST_CREDIT_S, self._free_at_s) + cost_s
        while (left_s := self._free_at_s - time.monotonic()) > SHORTEST_NAP_S:
            time.sleep(min(left_s, LONGEST_NAP_S))
            trio.from_thread.check_cancelled()
