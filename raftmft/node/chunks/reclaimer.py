"""Schedules the reclaiming of disk space while clients are being served. store/reclaim.py does the actual work.

The task sleeps until chunks are dropped. It then reclaims their space at a limited rate, and more slowly while client
traffic is high. An open segment cannot be reclaimed, so its writer is asked to finish it if it contains a lot of
garbage. Once nothing has been stored for IDLE_S, segments with less garbage are finished too, and writers release their
preallocated space. The task then sleeps until something is stored or dropped.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Collection

import trio

from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.node.runtime.tasks import note_run
from raftmft.node.workers.workers import Worker
from raftmft.store.disk import SegmentStore
from raftmft.store.errors import StoreBroken
from raftmft.store.format import parse_segment_name
from raftmft.wire.worker.chunks import TidySegment
from raftmft.wire.worker.copies import COPIES

log = logging.getLogger(__name__)

SETTLE_S = 2.0
"""The pause between a drop and reclaiming, because drops come in bursts."""
IDLE_S = 30.0
MAX_BYTES_S = 50 << 20
"""The maximum rate at which data is rewritten."""
WORK_SHARE = 0.3
"""The fraction of a core that reclaiming may use."""
BUSY_BYTES_S = 10 << 20
"""While clients transfer more than this per second, reclaiming is slower."""
BUSY_FACTOR = 5
"""The factor by which it is slower."""
SHORTEST_SLEEP_S = 0.005
LONGEST_SLEEP_S = 0.25
MAX_CREDIT_S = 0.02
"""The most idle time that can be saved up for later work. A thread that works without pause delays the event loop."""
FINISH_BUSY = 16 << 20
"""The amount of garbage at which an open segment is finished while the node is busy."""
FINISH_IDLE = 1 << 20
"""The same amount while the node is idle."""
PREALLOCATED_IDLE_BYTES = 1 << 20
"""The space that an open segment may occupy beyond its content while the node is idle."""
ANSWER_LIMIT_S = 10.0


class Reclaimer:
    """Reclaims disk space in the background. `run` must be running.

    `workers` returns the live workers, and `uploads_of` the running uploads of a writer, by its name. `client_bytes_s`
    returns the clients' transfer rate. `damaged` is called for each damaged local copy.
    """

    def __init__(
        self,
        storage: SegmentStore,
        workers: Callable[[], list[Worker]],
        uploads_of: Callable[[str], set[int]],
        client_bytes_s: Callable[[], float],
        damaged: Callable[[bytes], None],
        *,
        idle_s: float = IDLE_S,
        settle_s: float = SETTLE_S,
    ) -> None:
        self._storage = storage
        self._workers = workers
        self._uploads_of = uploads_of
        self._client_bytes_s = client_bytes_s
        self._idle_s = idle_s
        self._settle_s = settle_s
        self._wake = trio.Event()
        self._wake.set()
        self._working = trio.Lock()
        self._is_hurried = False
        self._awaited_uploads: dict[str, set[int]] = {}
        """For each finished segment, the running uploads that may have appended to it."""
        self._has_waste = True  # a restart may have interrupted reclaiming
        storage.on_waste = self._dropped
        storage.reclaimer.on_damaged = lambda chunk_id: trio.from_thread.run_sync(damaged, chunk_id)
        storage.reclaimer.is_settled = self._is_settled

    def stored(self) -> None:
        """Records that content was stored on this or another member, so the writers are not idle."""
        self._wake.set()

    def _dropped(self) -> None:
        self._has_waste = True
        self._wake.set()

    async def run(self) -> None:
        """Runs until cancelled. A step in progress ends cleanly. If this raises StoreBroken, the node must stop."""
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
                await self._work(is_idle=is_idle)
            await trio.to_thread.run_sync(self._storage.usage)  # keeps the reported usage up to date
            note_run()

    async def hurry(self) -> None:
        """Reclaims now, as if the node were idle, because uploads need the space. Raises StoreBroken."""
        self._is_hurried = True
        try:
            await self._work(is_idle=True)
        finally:
            self._is_hurried = False

    async def _work(self, *, is_idle: bool) -> None:
        async with self._working:
            await self.tidy(is_idle=is_idle)
            await self._reclaim()

    def _is_busy(self) -> bool:
        return not self._is_hurried and self._client_bytes_s() > BUSY_BYTES_S

    async def _reclaim(self) -> None:
        try:
            while await trio.to_thread.run_sync(self._storage.reclaim, ReclaimThrottle(self._is_busy)):
                pass
        except StoreBroken:
            raise
        except (RaftmftError, OSError) as error:
            log.error("cannot reclaim disk space: %s", error)

    async def tidy(self, *, is_idle: bool, must_finish: Collection[str] = ()) -> None:
        """Asks writers to finish open segments or release preallocated space, if that frees enough."""
        finish_by_writer: dict[str, bool] = {}  # False only releases the preallocated space
        writers = {worker.name + suffix: worker for worker in self._workers() for suffix in ("", COPIES)}
        for writer in writers:
            await trio.to_thread.run_sync(self._storage.space.look, writer)
        segments = await trio.to_thread.run_sync(self._storage.space.open_segments)
        for segment, (garbage, waste) in segments.items():
            writer, _ = parse_segment_name(segment) or ("", 0)
            if segment in must_finish or garbage >= (FINISH_IDLE if is_idle else FINISH_BUSY):
                finish_by_writer[writer] = True
            elif is_idle and waste >= PREALLOCATED_IDLE_BYTES:
                finish_by_writer.setdefault(writer, False)
        if self._storage.writer.name in finish_by_writer:
            await trio.to_thread.run_sync(self._storage.tidy, finish_by_writer[self._storage.writer.name])
        for writer, worker in writers.items():
            if writer in finish_by_writer:
                request = TidySegment(finish=finish_by_writer[writer], of_copies=writer != worker.name)
                try:
                    with trio.fail_after(ANSWER_LIMIT_S):
                        await worker.link.request(request)
                except (RaftmftError, trio.TooSlowError, trio.BrokenResourceError, trio.ClosedResourceError) as error:
                    log.info(
                        "worker %d did not close its open segment: %s",
                        worker.number,
                        error,
                        extra=fields(worker=worker.number),
                    )

    def _is_settled(self, segment: str) -> bool:
        """Returns whether all uploads that may have appended to a finished segment have ended. Thread-safe."""
        writer, _ = parse_segment_name(segment) or ("", 0)
        if any(worker.name + COPIES == writer for worker in self._workers()):
            return True  # a worker reports all copies before it finishes their segment
        if not any(worker.name == writer for worker in self._workers()):
            return False  # the node's own segment, or one that it will soon adopt and index completely
        running = self._uploads_of(writer)
        awaited = self._awaited_uploads.setdefault(segment, running)
        awaited &= running
        if not awaited:
            del self._awaited_uploads[segment]
        return not awaited


class ReclaimThrottle:
    """Throttles one thread to the limits above. The thread calls it before it processes `size` bytes.

    Raises trio.Cancelled once the task that waits for the thread is cancelled.
    """

    def __init__(self, is_busy: Callable[[], bool]) -> None:
        self._is_busy = is_busy
        self._free_at_s = time.monotonic()
        self._last_cpu_s: float | None = None  # the first call sets it, because it is the calling thread's

    def __call__(self, size: int) -> None:
        trio.from_thread.check_cancelled()
        cpu_s = time.thread_time()
        worked_s = 0.0 if self._last_cpu_s is None else cpu_s - self._last_cpu_s
        self._last_cpu_s = cpu_s
        cost_s = max(size / MAX_BYTES_S, worked_s / WORK_SHARE)
        if self._is_busy():
            cost_s *= BUSY_FACTOR
        self._free_at_s = max(time.monotonic() - MAX_CREDIT_S, self._free_at_s) + cost_s
        while (left_s := self._free_at_s - time.monotonic()) > SHORTEST_SLEEP_S:
            time.sleep(min(left_s, LONGEST_SLEEP_S))
            trio.from_thread.check_cancelled()
