"""Makes the default trash give way to uploads on this member's disk.

Trash that may give way counts as free space (`DiskMonitor.purgeable_bytes`), like purgeable space on macOS. It
therefore never makes a disk "filling" or "full". In return, this task keeps some space really free, as NetApp's
snapshot autodelete does. If an upload outruns it, the store refuses the chunk, and the replicator tries again, as it
does for any member that reports space. Once the trash is gone, the disk is full and uploads are refused at once.

Each member acts for itself, because only it knows when a purge has reached its disk. It first sweeps and reclaims,
then measures, and purges only what is still lacking. Members that do so at the same moment choose the same entries.
"""

from __future__ import annotations

import math
import os
import sqlite3
import time
from collections.abc import Callable
from contextlib import closing
from itertools import batched

import trio

from raftmft.core.machine.database import open_reader
from raftmft.core.manifest import CHUNK_SIZE
from raftmft.core.retention import pressure
from raftmft.core.retention.commands import TrashGiveWay
from raftmft.core.retention.expiry import FILES_AT_ONCE
from raftmft.errors import RaftmftError
from raftmft.node.chunks.reclaimer import Reclaimer
from raftmft.node.chunks.space import PATIENCE_S, DiskMonitor
from raftmft.node.chunks.sweep import Sweeper
from raftmft.node.members.view import ClusterView
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import idle_until

LEAST_PERCENT = 6
"""The trash gives way when less of the disk is really left for content. It is above the limit for "filling"."""
TARGET_PERCENT = 7
MAX_SPARED_PERCENT = 4
"""Up to this much, chunks that the sweep has had to spare count as free. A backup can protect all purged content for a
while, and purging more would then destroy the trash for nothing.
"""
LOOK_EVERY_S = 0.25
MEASURE_EVERY_S = 1.0
REST_FACTOR = 200
SHORT_REST_FACTOR = 20
"""The pause after measuring the trash is at least this many times its CPU time, normally and while space is short."""


class Headroom:
    """The task `trash-pressure`, which calls `round` whenever `until_due` returns."""

    def __init__(
        self,
        me: str,
        state: ReplicatedState,
        epoch: Epoch,
        view: ClusterView,
        space: DiskMonitor,
        sweeper: Sweeper,
        reclaimer: Reclaimer,
    ) -> None:
        self._me = me
        self._machine = state.machine
        self._epoch = epoch
        self._view = view
        self._space = space
        self._sweeper = sweeper
        self._reclaimer = reclaimer
        self._has_unswept_purges = False
        self._purged_s = -math.inf
        self._measured_index = 0
        self._measured_s = -math.inf
        self._measuring_s = 0.0
        self._failing_since_s = math.inf
        state.subscribe(self._notice_purge, [TrashGiveWay])

    async def until_due(self) -> None:
        """Waits until space is short, or the size of the trash may have changed."""
        await idle_until(self._is_due, LOOK_EVERY_S)

    async def round(self) -> None:
        """Measures the trash, and frees space if necessary. Raises RaftmftError."""
        space = self._space
        self._measured_index = self._machine.applied
        self._measured_s = trio.current_time()
        began_s = time.monotonic()
        space.trash_bytes = await self._read(self._measure)
        space.trash_measured_s = began_s
        usable_bytes = self._usable(space.trash_bytes)
        # Purged trash counts as free space until it has left this disk.
        space.purgeable_bytes = max(space.purgeable_bytes, usable_bytes)
        if trio.current_time() - self._failing_since_s > PATIENCE_S:
            space.purgeable_bytes = 0
        if self._has_unswept_purges or (self._is_short() and (usable_bytes or space.purgeable_bytes)):
            try:
                await self._collect()
                if usable_bytes and self._is_short():
                    await self._purge()
            except RaftmftError:
                self._failing_since_s = min(self._failing_since_s, trio.current_time())
                raise
        self._failing_since_s = math.inf
        purged_bytes = max(0, space.purgeable_bytes - usable_bytes)
        space.purgeable_bytes = usable_bytes + min(purged_bytes, self._leaving_bytes())

    def _is_due(self) -> bool:
        elapsed_s = trio.current_time() - self._measured_s
        if self._is_short():
            is_rested = elapsed_s > SHORT_REST_FACTOR * self._measuring_s
        else:
            is_outdated = self._machine.applied != self._measured_index
            is_rested = is_outdated and elapsed_s > max(MEASURE_EVERY_S, REST_FACTOR * self._measuring_s)
        return (is_rested or self._has_unswept_purges) and self._machine.retention.policies.is_level_16

    def _leaving_bytes(self) -> int:
        """Returns the garbage that a recent purge may have left on this disk, because it was still in use."""
        if not self._is_short() or trio.current_time() - self._purged_s > PATIENCE_S:
            return 0
        return self._sweeper.queued_chunks * CHUNK_SIZE + self._space.reclaimable_bytes

    def _is_short(self) -> bool:
        return self._lacking_bytes(LEAST_PERCENT) > 0

    def _lacking_bytes(self, percent: int) -> int:
        """Returns what must be freed to leave this much of the disk, apart from space to replace the state."""
        disk = self._space.now
        state_bytes = 2 * os.path.getsize(self._machine.path)
        spared_bytes = min(self._sweeper.queued_chunks * CHUNK_SIZE, disk.size * MAX_SPARED_PERCENT // 100)
        wanted_bytes = disk.size * percent // 100 + state_bytes + max(self._space.awaited_bytes, default=0)
        return wanted_bytes - disk.room - spared_bytes

    def _share(self) -> float:
        """Returns the fraction of all content that this member should store."""
        return self._space.share(self._me, [member.id for member in self._view.storing()], self._view.replicas())

    def _usable(self, trash_bytes: int) -> int:
        """Returns the space that this member would gain from the trash, or 0 if the trash must not give way for it.

        A member that would be full anyway does not destroy the trash as long as the others can take the uploads.
        """
        own_bytes = int(trash_bytes * self._share())
        is_dispensable = self._view.can_store(lambda member: member != self._me and self._space.takes(member))
        is_futile = is_dispensable and not self._space.suffices(self._me, own_bytes)
        return own_bytes if self._sweeper.may_delete() and not is_futile else 0

    async def _collect(self) -> None:
        """Frees the space of all content that has no reference left."""
        self._has_unswept_purges = False
        has_more = True
        while has_more:
            has_more = await self._sweeper.hurry()
            await self._reclaimer.hurry()
        self._space.look()

    async def _purge(self) -> None:
        wanted_bytes = math.ceil(self._lacking_bytes(TARGET_PERCENT) / (self._share() or 1))
        versions = await self._read(lambda reader: pressure.choose(reader, wanted_bytes))
        if not self._has_unswept_purges:  # otherwise, another member's purge may be enough
            for some in batched(versions, FILES_AT_ONCE, strict=False):
                await self._epoch.value(TrashGiveWay(some))

    def _measure(self, reader: sqlite3.Connection) -> int:
        began_s = time.thread_time()
        size = pressure.purgeable_bytes(reader)
        self._measuring_s = time.thread_time() - began_s
        return size

    async def _read[T](self, query: Callable[[sqlite3.Connection], T]) -> T:
        def read() -> T:
            with closing(open_reader(self._machine.path)) as reader:
                return query(reader)

        return await trio.to_thread.run_sync(read)

    def _notice_purge(self, *_: object) -> None:
        self._has_unswept_purges = True
        self._purged_s = trio.current_time()
