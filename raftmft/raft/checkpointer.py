"""Schedules the work on the state file: flushing its WAL, saving checkpoints, and verifying blocks.

All of it runs in a thread, one step at a time. The WAL can restart only when it is flushed completely, which never
happens under constant writes. So most of it is flushed first, and `apply` then pauses for the rest.
"""

from __future__ import annotations

import errno
import logging
import random
import sqlite3
import threading
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Protocol

import trio

from raftmft.core.sqlite_errors import Cause, cause_of, describe
from raftmft.errors import RaftmftError
from raftmft.raft import state_file
from raftmft.raft.checkpoint import StateCheckpoint, StateFailed, disk_failure
from raftmft.raft.compaction import SnapshotPoint
from raftmft.raft.driver import RaftDriver
from raftmft.raft.journal import NO_ROOM
from raftmft.raft.state_file import StateFile
from raftmft.wakeups import repeat

logger = logging.getLogger(__name__)

LOOK_EVERY_S = 0.25
PATIENCE_S = 0.01
"""How long a flush normally waits for readers."""
MAX_PATIENCE_S = 0.5
"""How long it waits when the WAL is large or a checkpoint keeps failing."""
LAST_PATIENCE_S = 2.0
"""How long the last checkpoint before a stop waits."""
WARN_EVERY_S = 60.0
MAX_AGE_S = 3600.0
"""Changes are saved after this time even if the log is short, so that they do not depend on the log for long."""
MAX_CHANGED_BLOCKS = 16_384
"""Limits the duration of a checkpoint, during which the WAL grows."""
MAX_CHANGED_PAGES = 262_144
"""Limits the memory for their sums. Unlike the blocks, they include what is appended to the file."""
REPLAY_S = 0.5
"""A checkpoint is worthwhile once the entries after the last one have taken this long to apply."""
QUIET_WORK_S = 0.005
BUSY_FACTOR = 20
"""If applying has taken more than QUIET_WORK_S since the last check, those entries must also have taken this many times
as long as the last checkpoint. This limits what the checkpoints cost a busy member.
"""
VERIFY_EVERY_S = 10.0
VERIFY_ALL_S = 86_400.0
MIN_VERIFIED_BLOCKS = 16
_RESET_POLL_S = 0.01
_TEMPORARY = (*NO_ROOM, errno.EMFILE, errno.ENFILE)

readers_awaited = threading.Event()
"""Set while a read transaction holds up a checkpoint or a large WAL. Throttled walks do not pause meanwhile."""


class StoredMachine(Protocol):
    """The part of the state (node/runtime/state.py) that checkpoints and snapshots need."""

    @property
    def applied(self) -> int:
        """The index of the last applied entry."""

    def stop_flushing(self) -> None:
        """Turns off SQLite's automatic flushes of the WAL, until the next `load`."""

    def check(self, path: str) -> None:
        """Raises ProgramTooOld if this program does not support the copy's feature level. Changes nothing."""

    def load(self, path: str) -> None:
        """Replaces the current state with the copy at `path`, by moving the file."""


class Postponed(RaftmftError):
    """A step has failed without harm, for example on a full disk, and can be repeated."""


class Checkpointer:
    """Maintains the state file at `path`. Create it before any entry is applied, and `close` it before the machine.

    `sync_effects` makes durable whatever the applied entries have written outside the state. It is awaited before a
    checkpoint is saved or installed, because the entries before a checkpoint are never applied again.
    """

    def __init__(
        self,
        driver: RaftDriver,
        machine: StoredMachine,
        path: Path,
        checkpoint: StateCheckpoint,
        sync_effects: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint,
        *,
        look_every_s: float = LOOK_EVERY_S,
    ) -> None:
        self.machine = machine
        self.path = path
        self.look_every_s = look_every_s
        self._driver = driver
        self._sync_effects = sync_effects
        self._file = self._track(checkpoint)
        self._lock = trio.Lock()
        self._threads = trio.CapacityLimiter(1)
        self._failure: StateFailed | None = None
        self.truncates_wal = False
        """Whether each flush also frees the space of the WAL."""
        self._folder = checkpoint.folder
        self._suspects: set[int] = set()
        self._cursor = random.choice(checkpoint.blocks)  # so that frequent restarts do not leave the end unverified
        self._saved_at = self._verified_at = trio.current_time()
        self._warned_at = float("-inf")
        self._saved_work_s = self._seen_work_s = 0.0
        """`Compaction.work_s` at the last attempt to save, and at the last call of `is_worthwhile`."""
        self._save_took_s = 0.0

    @property
    def checkpoint(self) -> StateCheckpoint:
        """The checkpoint, which `save` changes and `install` replaces."""
        return self._file.checkpoint

    @property
    def is_listing(self) -> bool:
        """See StateFile."""
        return self._file.is_listing

    def is_due(self) -> bool:
        """Whether the file needs a checkpoint, regardless of the length of the log."""
        is_old = trio.current_time() - self._saved_at >= MAX_AGE_S and self.machine.applied > self.checkpoint.index
        is_large = len(self._file.changed) >= MAX_CHANGED_BLOCKS or len(self._file.sums) >= MAX_CHANGED_PAGES
        return is_old or is_large or self._file.is_copy_damaged

    def has_long_replay(self) -> bool:
        """Whether the entries since the last checkpoint have taken REPLAY_S to apply."""
        return self._driver.compaction.work_s - self._saved_work_s >= REPLAY_S

    async def is_worthwhile(self) -> bool:
        """Whether a checkpoint would shorten the start after a crash, and no reader would hold it up.

        Call it at each check while it `has_long_replay`. Raises Postponed or StateFailed.
        """
        work_s = self._driver.compaction.work_s
        is_busy = work_s - self._seen_work_s > QUIET_WORK_S
        self._seen_work_s = work_s
        is_too_costly = is_busy and work_s - self._saved_work_s < BUSY_FACTOR * self._save_took_s
        if not self.has_long_replay() or is_too_costly:
            return False
        async with self._lock:
            return await self._drain(PATIENCE_S)

    def suspect(self, blocks: Iterable[int]) -> None:
        """Schedules these blocks to be verified and repaired soon."""
        self._suspects.update(blocks)

    def close(self) -> None:
        """See StateFile.close. Unless the stop is then marked as clean, the next start verifies the whole state."""
        self._file.close()

    async def run(self) -> None:
        """Flushes and verifies until it is cancelled. Raises StateFailed, also if it occurred in another method."""
        seen = self.machine.applied

        def has_work() -> bool:
            return self._failure is not None or seen != self.machine.applied or self._is_verification_due()

        while self._failure is None:
            try:
                if seen != self.machine.applied:
                    seen = self.machine.applied
                    if self._file.is_flush_due():
                        await self._flush()
                if self._is_verification_due():
                    await self._verify()
            except Postponed as error:
                self._warn(str(error))
            await repeat(self.look_every_s, has_work)
        raise self._failure

    def _is_verification_due(self) -> bool:
        return bool(self._suspects) or trio.current_time() - self._verified_at >= VERIFY_EVERY_S

    async def start_listing(self) -> None:
        """See StateFile. Raises Postponed or StateFailed."""
        async with self._lock:
            await self._step(self._file.start_listing)

    async def save(self) -> None:
        """Makes everything that is applied durable. It waits for older read transactions. Raises RaftmftError.

        If it is cancelled, the checkpoint is unchanged.
        """
        began = trio.current_time()
        patience_s = PATIENCE_S
        while True:
            async with self._lock:
                if await self._drain(patience_s):
                    drained_at = trio.current_time()
                    self._saved_work_s = self._driver.compaction.work_s  # only further work repeats a failed attempt
                    await self._sync_effects()
                    await self._step(self._file.save)
                    self._saved_at = trio.current_time()
                    self._save_took_s = self._saved_at - drained_at
                    return
            readers_awaited.set()
            if trio.current_time() - began >= WARN_EVERY_S:
                self._warn("a long read of the state delays its checkpoint")
            patience_s = min(2 * patience_s, MAX_PATIENCE_S)
            await trio.sleep(2 * patience_s)

    async def finish(self) -> StateCheckpoint | None:
        """Saves a last checkpoint, once nothing is applied anymore and all effects are synced. Raises StateFailed.

        Returns the checkpoint, which the closed file will equal. Returns None if it cannot be saved. The whole file is
        then verified, because the next start makes it the checkpoint.
        """
        saved = await self._save_last()
        if saved is None:
            with suppress(Postponed):
                await self._step(self._file.verify_all)
        return saved

    async def _save_last(self) -> StateCheckpoint | None:
        is_installing = self.checkpoint.folder != self._folder
        if is_installing:
            return None
        try:
            if await self._step(partial(self._file.save_last, LAST_PATIENCE_S)):
                return self.checkpoint
            reason = f"another program is reading {self.path}"
        except Postponed as error:
            reason = str(error)
        logger.warning("%s, so this stop and the next start read the whole file", reason)
        return None

    async def install(self, point: SnapshotPoint, incoming: StateCheckpoint, copy: Path) -> bool:
        """Replaces the checkpoint with `incoming`, and the state with its synced `copy`, unless they are obsolete.

        If this is cancelled, the next start chooses the checkpoint that the journal continues.
        """

        def load() -> None:
            self.machine.load(str(copy))
            self._file = self._track(incoming)

        async with self._lock:
            old = self._file
            await self._sync_effects()
            await self._step(old.stop_listing)
            if not self._driver.alter(lambda replica: replica.install(point, load)):
                return False
            with trio.CancelScope(shield=True):
                await self._step(old.close)  # its descriptors have deferred the slow deletion of the old files
            # Until the restarted journal is durable, a crash needs the old checkpoint.
            while not self._driver.compaction.is_base_durable:
                await trio.sleep(_RESET_POLL_S)
            try:
                await self._step(partial(incoming.replace, old.checkpoint))
            except Postponed as error:
                raise disk_failure(self.path, error) from error
        return True

    def _track(self, checkpoint: StateCheckpoint) -> StateFile:
        self.machine.stop_flushing()
        return StateFile(self.path, checkpoint)

    async def _flush(self) -> None:
        async with self._lock:
            is_large = self._file.wal_bytes > state_file.LARGE_WAL_BYTES
            is_drained = await self._drain(MAX_PATIENCE_S if is_large else PATIENCE_S)
            if is_large and not is_drained:
                readers_awaited.set()
                self._warn(f"a long read of the state has let its WAL grow to {self._file.wal_bytes >> 20} MiB")

    async def _drain(self, patience_s: float) -> bool:
        """Flushes the whole WAL, and pauses `apply` for the last part. Returns False if a reader prevents that."""
        for _ in range(2):  # the second pass takes what was written during the first, and so shortens the pause
            if not await self._step(partial(self._file.flush, patience_s)):
                return False
        readers_awaited.clear()
        self._driver.alter(lambda replica: replica.pause_apply(is_paused=True))
        try:
            return await self._step(partial(self._file.drain, patience_s, truncates=self.truncates_wal))
        finally:
            self._driver.alter(lambda replica: replica.pause_apply(is_paused=False))

    async def _verify(self) -> None:
        async with self._lock:
            total = len(self.checkpoint.blocks)
            count = MIN_VERIFIED_BLOCKS + int(total * VERIFY_EVERY_S / VERIFY_ALL_S)
            blocks = self._suspects | {(self._cursor + step) % total for step in range(count)}
            self._suspects = set()
            self._verified_at = trio.current_time()
            self._cursor += count
            await self._step(partial(self._file.scrub, blocks))

    async def _step[T](self, work: Callable[[], T]) -> T:
        """Runs `work` in a thread, which cancellation waits for. Raises Postponed or StateFailed."""
        if self._failure is None:
            try:
                return await trio.to_thread.run_sync(work, limiter=self._threads)
            except StateFailed as error:
                self._failure = error
            except OSError as error:
                if isinstance(error, BlockingIOError) or error.errno in _TEMPORARY:
                    raise Postponed(f"{self.path} cannot be saved now ({error})") from error
                self._failure = disk_failure(self.path, error)
            except sqlite3.Error as error:
                text = describe(error, str(self.path), if_damaged="restart the node, which repairs it")
                if cause_of(error) in (Cause.FULL, Cause.LOCK):
                    raise Postponed(text) from error
                self._failure = StateFailed(text)
        raise self._failure

    def _warn(self, text: str) -> None:
        if trio.current_time() - self._warned_at >= WARN_EVERY_S:
            self._warned_at = trio.current_time()
            logger.warning("%s", text)
