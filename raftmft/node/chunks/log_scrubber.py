"""Reads the Raft log back from the disk, repairs it while the node runs, and keeps its anchor up to date.

A running member has its term, its vote and its recent entries in memory, and all earlier entries in its state. It can
therefore replace the whole journal, wherever the damage is, without a quorum. See raft/DESIGN.md.

After an erasure, it also deletes the old entries from the journal and from the files that copy them (erasure.py).
"""

from __future__ import annotations

import errno
import logging
import os
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

import trio

from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.node.chunks.logged import LoggedChunks
from raftmft.node.host.damaged_files import set_aside
from raftmft.node.runtime.tasks import note_error, note_run
from raftmft.raft.anchor import anchor_path, read_anchor
from raftmft.raft.checkpoint import StateFailed
from raftmft.raft.disk import NEW, UNREADABLE, OsDisk, read_uncached
from raftmft.raft.driver import RaftDriver
from raftmft.raft.journal import Journal
from raftmft.raft.salvage import damage_in
from raftmft.raft.stretches import Segment, segment_names
from raftmft.store.files import fsync_directory
from raftmft.wakeups import beat

log = logging.getLogger(__name__)

LOOK_EVERY_S = 1.0
FIRST_SCRUB_S = 60.0
"""The first scrub is early, because the start may have read the log from the page cache."""
SCRUB_EVERY_S = 3600.0
RETRY_S = 30.0
MAX_ANCHOR_BYTES = 4 << 20
"""No anchor is written if more log than this follows the checkpoint. The base of a segment is near it then."""
REST_S = 0.001
"""The reading thread pauses, because it competes with the event loop for the interpreter."""
_POLL_S = 0.05
_MAX_POLLS = 200
"""The most times that a repair checks whether the journal has replaced its damaged segments."""


class LogScrubber:
    """Verifies and repairs the journal while `run` is running.

    `save` saves a snapshot of everything that is applied, and `saved_index()` returns the index of the checkpoint.
    `is_on()` returns whether to scrub regularly. Damaged files are kept in `aside`. `repairs` were made at the start.
    """

    def __init__(
        self,
        journal: Journal,
        driver: RaftDriver,
        logged: LoggedChunks,
        save: Callable[[], Awaitable[object]],
        saved_index: Callable[[], int],
        is_on: Callable[[], bool],
        aside: Path,
        repairs: int = 0,
    ) -> None:
        self._journal = journal
        self._driver = driver
        self._logged = logged
        self._aside = aside
        self._save = save
        self._saved_index = saved_index
        self._is_on = is_on
        self._lock = trio.Lock()
        self._reported: set[Segment] = set()
        """The damaged segments that have been logged, but not yet counted as repaired."""
        self._anchored: int | None = None
        """The index of the checkpoint for which no further attempt to write the anchor is needed."""

        # The bytes read, and the damaged and the repaired segments, since the node started.
        self.read_bytes = 0
        self.bad = repairs
        self.repaired = repairs

    def standing(self) -> dict[str, int]:
        """Returns the counters."""
        return {"bytes": self.read_bytes, "bad": self.bad, "repaired": self.repaired}

    async def run(self) -> None:
        """Runs until it is cancelled. Raises StateFailed."""
        due_at = trio.current_time() + FIRST_SCRUB_S
        while True:
            await beat(LOOK_EVERY_S)
            reads = trio.current_time() >= due_at and self._is_on()
            if reads or self._reported or self._anchored != self._saved_index() or self._journal.damaged_segments():
                if not await self.scrub(reads=reads):
                    await beat(RETRY_S)
                if reads:
                    due_at = trio.current_time() + SCRUB_EVERY_S

    async def scrub(self, *, reads: bool = True) -> bool:
        """Reads the log if `reads`, and repairs known damage. Returns False after an error, which it logs."""
        async with self._lock:
            try:
                if reads:
                    await self._read()
                await self._repair()
            except StateFailed:
                raise
            except (RaftmftError, OSError) as error:
                note_error(error)
                log.warning("the scrub of the Raft log failed and will be repeated: %s", error)
                return False
            index = self._saved_index()
            self._anchored = index if await self.write_anchor(index) else None
        note_run()
        return True

    async def write_anchor(self, index: int) -> bool:
        """Writes the anchor for a state that is saved at `index`. Returns False if the call should be repeated soon."""
        if not index or index < self._journal.recent_base(MAX_ANCHOR_BYTES):
            return True
        if (anchor := self._journal.anchor(index)) is None:
            return False
        try:
            await trio.to_thread.run_sync(anchor.write, OsDisk(), self._journal.path)
        except OSError as error:  # the previous anchor remains valid
            log.warning("cannot write the anchor of the Raft log: %s", error)
        return True

    async def drop_through(self, index: int, limit: int) -> bool:
        """Deletes the entries up to `index` from all files, but none after `limit`. Returns False if the call must be
        repeated. Raises RaftmftError or OSError.
        """
        journal = self._journal
        if journal.base_index < index:
            cut = self._driver.alter(lambda _: journal.cut_after(index))
            if cut is None or cut > min(limit, self._logged.droppable()):
                return False
            if cut > self._driver.compaction.latest_index:
                await self._save()
            if cut <= self._logged.droppable():
                self._driver.alter(lambda _: journal.compact(cut, keep_bytes=0))
            return False  # another thread deletes the files
        async with self._lock:
            current = [segment.path for segment, _ in journal.durable_segments()]
            return await trio.to_thread.run_sync(self._delete_copies, index, current)

    def _delete_copies(self, index: int, current: list[str]) -> bool:
        """Deletes the other files that may have entries up to `index`, once the obsolete segments are gone."""
        disk = OsDisk()
        path = Path(self._journal.path)
        if segment_names(disk, str(path))[:1] != current[:1]:
            return False
        if (anchor := read_anchor(disk, str(path))) is None or anchor.image.base.last_index < index:
            disk.remove(anchor_path(str(path)))
        left_by_crashes = [Path(anchor_path(str(path)) + NEW), *path.parent.glob("damaged-*")]
        for file in (*left_by_crashes, *self._aside.glob(f"*{path.name}.*"), *self._aside.glob("*anchor*")):
            file.unlink(missing_ok=True)
        for folder in filter(Path.exists, (path.parent, self._aside)):
            fsync_directory(folder)
        return True

    async def _read(self) -> None:
        """Verifies all segments. One that is compacted meanwhile appears missing, but is no longer in the journal."""
        for segment, size in self._journal.durable_segments():
            if damage := await trio.to_thread.run_sync(_verify, segment, size):
                segment.damage = damage
            self.read_bytes += size

    async def _repair(self) -> None:
        journal = self._journal
        compaction = self._driver.compaction
        for segment in journal.damaged_segments():
            if segment not in self._reported:
                self._reported.add(segment)
                self.bad += 1
                log.error(
                    "%s; repairing the Raft log. Check this disk", segment.damage, extra=fields(file=segment.path)
                )
                await trio.to_thread.run_sync(self._keep, segment.path)
        if journal.damaged_segments():
            if (index := compaction.repair_base()) is None:
                raise RaftmftError("this member has to apply more of its log first")
            # The repair drops the entries up to `index`, so their effects and their chunks must be durable elsewhere.
            if index > compaction.latest_index:
                await self._save()
            await self._logged.rescue(index)
            self._driver.alter(lambda replica: replica.compaction.repair(index))
            for _ in range(_MAX_POLLS):
                await trio.sleep(_POLL_S)
                if not journal.damaged_segments():
                    break
            else:
                raise RaftmftError("the new segment has not been written yet")
        if self._reported:
            self.repaired += len(self._reported)
            self._reported.clear()
            log.info(
                "the Raft log was repaired and now begins after entry %d",
                journal.base_index,
                extra=fields(index=journal.base_index),
            )

    def _keep(self, path: str) -> None:
        """Sets a hard link aside, because the segment has to stay in place until it is replaced."""
        hard_link = Path(path).with_name(f"damaged-{Path(path).name}")
        try:
            hard_link.unlink(missing_ok=True)
            os.link(path, hard_link)
            set_aside(self._aside, hard_link)
            hard_link.unlink(missing_ok=True)
        except OSError as error:
            log.warning("%s cannot be kept for diagnosis: %s", path, error.strerror, extra=fields(file=path))


def _verify(segment: Segment, size: int) -> str:
    """Describes the damage in the first `size` bytes of a segment, or returns "". Call it in a thread."""
    try:
        return damage_in(
            segment.path, read_uncached(segment.path, size), segment.salt, size, lambda: time.sleep(REST_S)
        )
    except OSError as error:
        if error.errno not in (*UNREADABLE, errno.ENOENT):
            raise
        return f"{segment.path} cannot be read ({error.strerror})"
