"""Removes erased content from this member's data directory, and confirms that (core/erasure/marker.py).

The state does not say which chunks were erased, so a round removes all content that has no reference:

1. The Raft log is compacted past the erasure, because entries contain small files. This comes first, since a replay of
   the log would store them again.
2. The sweep decides on every copy that is stored by then. A chunk that a client or a backup uses delays the round.
3. Each segment with garbage is finished, and its garbage is zeroed in place (store/reclaim.py).

No step deletes anything that the usual mechanisms would keep, and a round that is interrupted begins again. Erasures
that arrive during a round share the next one.
"""

from __future__ import annotations

from collections.abc import Callable

import trio

from raftmft.core.erasure.marker import Erasure, ErasureMarker
from raftmft.core.members.commands import ErasureConfirm
from raftmft.errors import RaftmftError
from raftmft.node.chunks.log_scrubber import LogScrubber
from raftmft.node.chunks.reclaimer import Reclaimer, ReclaimThrottle
from raftmft.node.chunks.reference_counts import CountsUnavailable, ReferenceCounts, in_thread
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.former_member import kept_members
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.tasks import idle_until, note_error
from raftmft.raft.driver import RaftDriver
from raftmft.store.disk import SegmentStore
from raftmft.store.errors import SegmentBusy, StoreFull
from raftmft.text.display import counted

POLL_S = 2.0
DELAYED_S = 60.0
"""A round that has waited this long is *delayed*. It then checks at this interval, and removes what it can each time,
so that one long download does not keep all erased content.
"""
ABSENT_AFTER_S = 10.0
"""The leader keeps no log for a follower that has been silent for this long. That follower gets a snapshot."""


class DiskEraser:
    """`erase` runs one round. `is_paused` returns whether the cluster allows no deletions."""

    def __init__(
        self,
        me: str,
        marker: ErasureMarker,
        epoch: Epoch,
        driver: RaftDriver,
        data_dir: DataDir,
        storage: SegmentStore,
        counts: ReferenceCounts,
        reclaimer: Reclaimer,
        log_scrubber: LogScrubber,
        is_paused: Callable[[], bool],
    ) -> None:
        self._me = me
        self._marker = marker
        self._epoch = epoch
        self._driver = driver
        self._data_dir = data_dir
        self._storage = storage
        self._counts = counts
        self._reclaimer = reclaimer
        self._log_scrubber = log_scrubber
        self._is_paused = is_paused
        self._waited_s = 0.0

    async def until_due(self) -> None:
        """Waits until this member has an erasure to confirm."""
        await idle_until(lambda: self._marker.due(self._me) is not None, POLL_S)

    async def erase(self) -> None:
        """Runs a round and confirms it, unless it has to begin again. Raises RaftmftError. It may be cancelled."""
        if self._is_paused():
            raise RaftmftError("the cluster deletes nothing while it is paused or forked; see raftmft status")
        try:
            if erasure := self._marker.due(self._me):
                await self._run_round(erasure)
        except CountsUnavailable as obstacle:
            await self._wait(f"the reference counts: {obstacle}")

    async def _run_round(self, erasure: Erasure) -> None:
        while not await self._drop_log(erasure.index):
            await self._wait("a lagging member, or for copies of the small files in the Raft log")
        await self._await_sweep()
        while former := await trio.to_thread.run_sync(kept_members, self._data_dir):
            await self._wait(f"the deletion of {former[0]}, which may have the content too")
        segments = await trio.to_thread.run_sync(self._storage.index.unclean_segments)
        while obstacles := await self._wipe(segments):
            segments = set(obstacles)
            await self._wait(f"the segment {min(segments)}: {obstacles[min(segments)]}")
        await self._epoch.value(ErasureConfirm(self._me, erasure.index, erasure.is_last_round))
        self._waited_s = 0.0

    async def _wait(self, reason: str) -> None:
        if self._waited_s < DELAYED_S:
            self._waited_s += POLL_S
            await trio.sleep(POLL_S)
            return
        note_error(RaftmftError(f"waiting for {reason}"))
        if latest := self._marker.due(self._me):
            await self._drop_log(latest.index)
        unclean = await trio.to_thread.run_sync(self._storage.index.unclean_segments)
        await self._wipe(set(filter(self._storage.index.garbage_bytes, unclean)))
        await trio.sleep(DELAYED_S)

    async def _drop_log(self, index: int) -> bool:
        # Without this limit, frequent erasures could make a follower fetch one snapshot after another.
        status = self._driver.status()
        present = [member for member, silent_s in status.contacts.items() if silent_s < ABSENT_AFTER_S]
        limit = min((status.matched.get(member, 0) for member in present), default=status.applied_index)
        return await self._log_scrubber.drop_through(index, limit)

    async def _await_sweep(self) -> None:
        """Waits until each chunk that is stored now has been dropped, or has been seen to have a reference."""
        index = self._storage.index
        position = index.position
        after = b""
        while len(index):
            is_examined = index.checked >= position  # read first, because the sweep may begin a walk instead
            async with self._counts.current() as file:
                is_queue_complete = is_examined and file.progress.walked is None
                ids = await in_thread(file.queued_after, after)
            if not is_queue_complete:
                self._counts.on_work()
                await self._wait("garbage collection; see raftmft gc status")
            elif ids:
                await self._await_drops(ids)
                after = ids[-1]
            else:
                break
        for chunk_id, location in self._storage.forgotten():
            if await self._unreferenced([chunk_id]):
                await trio.to_thread.run_sync(self._storage.drop_forgotten, chunk_id, location)

    async def _await_drops(self, ids: list[bytes]) -> None:
        while ids := await trio.to_thread.run_sync(list, filter(self._storage.find, await self._unreferenced(ids))):
            self._counts.on_work()
            await self._wait(f"{counted(len(ids), 'chunk')} that a transfer or backup may use; see raftmft gc status")

    async def _unreferenced(self, ids: list[bytes]) -> list[bytes]:
        async with self._counts.current() as file:
            unreferenced, _ = await in_thread(file.split, ids)
        return unreferenced

    async def _wipe(self, segments: set[str]) -> dict[str, str]:
        """Zeroes the garbage of these segments. Returns those that are not done yet, each with the reason."""
        await self._reclaimer.tidy(is_idle=False, must_finish=segments)
        obstacles = {}
        for segment in sorted(segments):
            throttle = ReclaimThrottle(is_busy=lambda: False)  # the stated time also applies under load
            try:
                if not await trio.to_thread.run_sync(self._storage.wipe, segment, throttle):
                    obstacles[segment] = "an upload that may have written to it is still running"
            except (SegmentBusy, StoreFull, OSError) as error:
                obstacles[segment] = str(error)
        self._storage.on_waste()  # the segments that are empty now can be deleted
        return obstacles
