"""Keeps this member's reference counts (count_file.py) up to date, and rebuilds them when necessary.

The counts are updated when someone needs them, or when BACKLOG_ROWS changes have accumulated, so that uploads share
their cost. See node/DESIGN.md for the design.
"""

from __future__ import annotations

import logging
import math
import os
import sqlite3
import struct
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import trio

from raftmft.core.fs.reference_log import Cursor, LogGap, ReferenceLogDamaged
from raftmft.core.machine.database import discard
from raftmft.core.manifest import ID_SIZE
from raftmft.core.sqlite_errors import Cause, InvalidContent, cause_of, describe, log_sql_error
from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.node.chunks.count_file import CountFile, QueueSize, Referenced
from raftmft.node.chunks.cpu_throttle import CpuThrottle
from raftmft.node.chunks.health import ReadIndex
from raftmft.node.chunks.tally import STEP_KEYS, Tally, Unexpanded
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import note_run

log = logging.getLogger(__name__)

BACKLOG_ROWS = 8192
BACKLOG_BYTES = 2 << 20
LOOK_EVERY_S = 1.0
"""How often the backlog is measured while entries are being applied."""
RETRY_S = 600.0
"""How long full sweeps replace the counts after a failure, and how long an index chunk may be unreadable until then."""
LOOK_UP_IDS = 4096
HOST_CAUSES = (Cause.ACCESS, Cause.FULL, Cause.LOCK, Cause.MEMORY)
"""Errors with these causes do not mean that the file is damaged, so it is kept."""


class CountsUnavailable(RaftmftError):
    """The counts cannot be used now, so the caller must read the state instead."""


class ReferenceCounts:
    """Gives access to the file at `path`. `has_space()` returns whether the disk has space to update it.

    `run` must be running, and must not start before the node has its boot epoch. Until then, the state may be older
    than the counts.
    """

    def __init__(
        self, path: Path, state: ReplicatedState, read_index: ReadIndex, has_space: Callable[[], bool] = lambda: True
    ) -> None:
        self.path = path
        self._machine = state.machine
        self._read_index = read_index
        self._has_space = has_space
        self._file: CountFile | None = None
        self._lock = trio.Lock()
        self._applied = trio.Event()
        self._is_running = False
        self._must_rebuild = False
        self._failure = ""
        self._retry_at_s = -math.inf
        self._blocked_since_s = math.inf
        """Since when an unreadable index chunk has kept the counts from settling."""
        self._queue = QueueSize()
        self._measured_commits = 0
        """The file's number of commits when `_queue` was measured."""
        self.is_distrusted = False
        """Set by the audit after a disagreement."""
        self.on_damage: Callable[[str], None] = lambda problem: None
        self.on_work: Callable[[], None] = lambda: None
        """Called when the sweep should run although no log entry says so."""
        state.subscribe(self._wake)

    @property
    def obstacle(self) -> str:
        """Why the counts can be neither used nor built, or ""."""
        if self.is_distrusted:
            return "an audit has found wrong reference counts; run raftmft gc rebuild"
        if not self._is_running:
            return "the node has only just started"
        if not self._has_space():
            return "the disk is too full to update the reference counts; free some space"
        return self._failure if trio.current_time() < self._retry_at_s else ""

    @property
    def is_building(self) -> bool:
        """Whether a build has begun and is not complete."""
        return self._must_rebuild or (self._file is not None and not self._file.progress.is_built)

    @property
    def is_active(self) -> bool:
        """Whether the counts are complete and in use."""
        return self._file is not None and not self.is_building and not self.obstacle

    @property
    def counted(self) -> int:
        """The number of changes that have been counted since the build began."""
        return 0 if self._file is None else self._file.progress.staged

    @property
    def created_ms(self) -> int:
        """When the build began, or 0."""
        return 0 if self._file is None else self._file.progress.created_ms

    @property
    def queue(self) -> QueueSize:
        """The size of the deletion queue when the file was last used."""
        return QueueSize() if self.obstacle else self._queue

    def head(self) -> Cursor:
        """Returns the end of the state's log of references."""
        return self._machine.browser.contents.log_head()

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Keeps the counts from falling behind the log's oldest row, until cancelled."""
        self._is_running = True
        task_status.started()
        try:
            with suppress(RaftmftError):  # the first pass reports it
                if os.path.exists(self.path):
                    await self.catch_up()
            while True:
                await self._applied.wait()
                await trio.sleep(LOOK_EVERY_S)
                self._applied = trio.Event()
                if not self.obstacle and (self._must_rebuild or (self._file is not None and self._lags(self._file))):
                    with suppress(RaftmftError):  # the next pass reports it
                        await self.catch_up()
                note_run()
        finally:
            self._is_running = False
            with trio.CancelScope(shield=True):
                async with self._lock:
                    await self._close()

    async def rebuild(self) -> None:
        """Deletes the counts, which are then built again in the background. Raises OSError."""
        self._must_rebuild = True
        self._retry_at_s = -math.inf
        with trio.CancelScope(shield=True):
            async with self._lock:
                await self._discard()
                self._must_rebuild = True  # the previous holder of the lock may have cleared it
        self._wake()
        self.on_work()

    async def catch_up(self) -> None:
        """Counts all changes so far, which may need a build. Raises the errors of `current`."""
        async with self.current():
            pass

    async def look_up(self, ids: Sequence[bytes]) -> dict[bytes, Referenced]:
        """Describes those of the chunks that the state references. Raises RaftmftError, and never waits for a build."""
        found: dict[bytes, Referenced] = {}
        async with self.current(may_build=False) as file:
            for start in range(0, len(ids), LOOK_UP_IDS):
                found |= await in_thread(file.look_up, ids[start : start + LOOK_UP_IDS])
        return found

    async def large_files(self, owner: int, before: tuple[int, int], limit: int) -> list[tuple[int, int]]:
        """See CountFile.large_files. Raises RaftmftError, and never waits for a build."""
        async with self.current(may_build=False) as file:
            return await in_thread(file.large_files, owner, before, limit)

    @asynccontextmanager
    async def current(self, *, may_build: bool = True) -> AsyncIterator[CountFile]:
        """Locks the file, and yields it once it is settled and includes all entries that were applied before the call.

        Raises CountsUnavailable, or another RaftmftError if a later call may succeed. Errors of the file inside the
        block are converted too. Cancellation keeps the progress.
        """
        if not may_build and not self.is_active:  # a build holds the lock
            raise CountsUnavailable(self.obstacle or "the reference counts are being built")
        async with self._lock:
            try:
                file = await self._settle(may_build)
                yield file
                if file.progress.commits != self._measured_commits:
                    self._queue = await in_thread(file.queue_size)
                    self._measured_commits = file.progress.commits
            except (sqlite3.Error, OSError) as error:
                with trio.CancelScope(shield=True):
                    raise await self._failed(error) from None

    async def advance(self, tally: Tally, until: Cursor, *, rests: bool) -> bool:
        """Takes one step toward the log row `until`, and returns whether the tally is settled at or after it.

        Raises RaftmftError, and the errors of the tally.
        """
        cursor = tally.progress.cursor
        if cursor.is_scanning or cursor.seq < until.seq:
            await in_thread(tally.follow, self._machine.path, until.seq, rests=rests and not self._lags(tally))
        elif tally.is_settled:
            return True
        elif rows := await in_thread(tally.unexpanded):
            rows, contents = await self._with_contents(rows)
            await in_thread(tally.expand, rows, contents, rests=rests)
        else:
            return await in_thread(tally.fold, rests=rests)
        return False

    def target(self, tally: Tally, until: Cursor) -> Cursor:
        """Returns `until`, or the end of the log if the tally would otherwise risk falling out of it."""
        return self.head() if self._lags(tally) else until

    async def _settle(self, may_build: bool) -> CountFile:
        """Opens or builds the file, and advances it to the end of the log. The caller holds the lock."""
        until = None
        while True:
            if obstacle := self.obstacle:
                raise CountsUnavailable(obstacle)
            if not may_build and not self.is_active:
                self.on_work()
                raise CountsUnavailable("the reference counts are being built")
            if self._must_rebuild and self._file is not None:
                raise RaftmftError("the reference counts are about to be rebuilt")
            try:
                if self._file is None:
                    self._file = await in_thread(CountFile, str(self.path), self.head())
                    self._must_rebuild = False
                file = self._file
                head = self.head()
                file.require_before(head)
                until = self.target(file, until or head)
                if await self.advance(file, until, rests=self.is_building):
                    self._blocked_since_s = math.inf
                    return file
            except ReferenceLogDamaged as damage:
                log.error("rebuilding the reference counts, because %s", damage, extra=fields(file=self._machine.path))
                self.on_damage(str(damage))
                await self._discard()
            except LogGap as gap:
                log.info("rebuilding the reference counts, because %s", gap, extra=fields(file=str(self.path)))
                await self._discard()

    async def _with_contents(self, rows: list[Unexpanded]) -> tuple[list[Unexpanded], dict[bytes, bytes]]:
        """Reads the index chunks for as many of the rows as one step expands."""
        contents = dict[bytes, bytes]()
        size = 0
        for at, row in enumerate(rows):
            if size >= STEP_KEYS * ID_SIZE:
                return rows[:at], contents
            if row.is_known or row.delta < 0:
                continue
            try:
                contents[row.id] = bytes(await self._read_index(row.id))
            except (RaftmftError, OSError) as error:
                problem = f"the chunks of a large file cannot be listed ({error}); see raftmft file list --damaged"
                self._blocked_since_s = min(self._blocked_since_s, trio.current_time())
                if trio.current_time() - self._blocked_since_s >= RETRY_S:
                    raise self._suspend(problem) from None
                raise RaftmftError(problem) from None
            size += len(contents[row.id])
        return rows, contents

    async def _failed(self, error: sqlite3.Error | OSError) -> RaftmftError:
        """Closes the file, deletes it if it is damaged, and returns the exception for the caller."""
        was_building = self.is_building
        await self._close()
        if isinstance(error, OSError):
            return self._suspend(f"{self.path} cannot be used ({error.strerror}); check the disk and the permissions")
        if cause_of(error) in HOST_CAUSES:
            return self._suspend(describe(error, str(self.path)))
        log_sql_error(error, str(self.path))
        problem = describe(error, str(self.path), if_damaged="it is being rebuilt")
        log.error("%s", problem, extra=fields(file=str(self.path)))
        self.on_damage(problem)
        try:
            await self._discard()
        except OSError as failure:
            return await self._failed(failure)
        self.on_work()
        return self._suspend(problem) if was_building else RaftmftError(problem)

    def _suspend(self, problem: str) -> CountsUnavailable:
        self._failure = problem
        self._retry_at_s = trio.current_time() + RETRY_S
        return CountsUnavailable(problem)

    async def _discard(self) -> None:
        await self._close()
        self._queue = QueueSize()
        self._measured_commits = 0
        await trio.to_thread.run_sync(discard, str(self.path))

    async def _close(self) -> None:
        file = self._file
        self._file = None
        if file is not None:
            with trio.CancelScope(shield=True):
                await trio.to_thread.run_sync(file.close)

    def _lags(self, tally: Tally) -> bool:
        """Returns whether BACKLOG_ROWS or BACKLOG_BYTES of the log are waiting to be counted."""
        cursor = tally.progress.cursor
        if self.head().seq - cursor.seq >= BACKLOG_ROWS:
            return True
        return self._machine.browser.contents.log_bytes_after(cursor) >= BACKLOG_BYTES

    def _wake(self, *_: object) -> None:
        self._applied.set()


async def in_thread[*Args, T](method: Callable[[*Args], T], *args: *Args, rests: bool = False) -> T:
    """Calls a method of a Tally in a thread. With `rests`, it then pauses in proportion to the CPU time used."""

    def call() -> T:
        throttle = CpuThrottle()
        try:
            value = method(*args)
        except (TypeError, ValueError, OverflowError, struct.error) as error:
            raise InvalidContent(f"it contains an invalid value: {error}") from error
        if rests:
            throttle.rest()
        return value

    return await trio.to_thread.run_sync(call)
