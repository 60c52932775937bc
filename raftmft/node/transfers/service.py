"""The transfer index of a running node.

Indexing must not slow transfers down, and the node has one interpreter lock. Records are therefore not indexed as they
are written. Once enough have accumulated, a child process with a low priority indexes them (child.py). A query indexes
the small remainder itself, in a thread, so it sees everything that was acknowledged before it.

No failure of the index stops the node. A file that is damaged or does not match the log is deleted and rebuilt. While
the index is behind for any reason, every answer says so.
"""

from __future__ import annotations

import json
import logging
import math
import os
import sqlite3
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, TypeVar

import trio

from raftmft.coordination.swim import Disk
from raftmft.core.audit.commands import AuditPack
from raftmft.core.audit.log import AuditLog
from raftmft.core.audit.packs import PackUnreadable
from raftmft.core.audit.query import AuditQuery
from raftmft.core.identity.commands import Logout
from raftmft.core.sqlite_errors import log_sql_error
from raftmft.errors import RaftmftError
from raftmft.interpreter import python_command
from raftmft.logs.lines import fields
from raftmft.node.audit.reading import AuditReader
from raftmft.node.state import ReplicatedState
from raftmft.node.transfers import database, search
from raftmft.node.transfers.builder import Builder, warnings_of
from raftmft.node.transfers.database import FAILURES, Position, Unusable, is_damage
from raftmft.node.transfers.model import Completeness, Page, Progress, Timeline, Transfer, TransferQuery
from raftmft.node.transfers.terms import PackFilter
from raftmft.node.transfers.timeline import timeline_of

log = logging.getLogger(__name__)

T = TypeVar("T")
BACKGROUND_RECORDS = 8192
"""The backlog at which the child process is started."""
MAX_QUERY_BACKLOG = 16_384
"""The largest backlog that a query indexes itself."""
WAIT_S, READ_WAIT_S = 2.0, 15.0
"""How long a query, and `read`, wait for the child process to reduce a larger backlog."""
MAX_BACKLOG_IN_RESERVE = 65_536
MAX_CATCH_UP_S = 8.0
LINGER_S = 30.0
"""How long the child process waits for more work, so that a busy node does not start one for each batch."""
AGAIN_S, GAPS_AGAIN_S = 10.0, 60.0
MAX_EXIT_S = 5.0
MAX_THREADS = 2
MAX_GAPS_TRIED = 8
NO_SPACE = "this node's disk is full"


class Indexing(RaftmftError):
    """The answer needs records that are not indexed yet."""

    def __init__(self, completeness: Completeness) -> None:
        done, total, _ = completeness.indexing or Progress(0, 0)
        super().__init__("; ".join((f"the transfer index of this node has {done:,} of {total:,} audit records so far",
                                    *completeness.warnings, "try again later, or ask another node")))


class Transfers:
    """The index at `path`. `barrier` is the read barrier. A witness, which stores no packs, indexes only on request.

    All queries raise RaftmftError if there is no quorum or the index cannot be read.
    """

    def __init__(self, path: Path, state: ReplicatedState, barrier: Callable[[], Awaitable[None]], audit: AuditReader,
                 disk: Callable[[], Disk] = lambda: Disk.FINE, is_witness: Callable[[], bool] = lambda: False,
                 had_crashed: bool = False) -> None:
        self._path, self._machine, self._barrier, self._audit = path, state.machine, barrier, audit
        self._disk, self._is_witness, self._had_crashed = disk, is_witness, had_crashed
        self._done: int | None = None
        """The number of indexed records, or None until the file has been checked against the log."""
        self._problem = ""
        self._generation = 0
        """Counts the times that the file was deleted."""
        self._gaps_due, self._gaps_tried_s = False, -math.inf
        self._writing, self._threads = trio.Lock(), trio.CapacityLimiter(MAX_THREADS)
        self._due, self._advanced, self._child_work = trio.Event(), trio.Event(), trio.CancelScope()
        state.subscribe(self._applied, (AuditPack, Logout))

    # --- queries -------------------------------------------------------------------------------------------------
    async def page(self, query: TransferQuery) -> Page:
        """Returns the newest transfers that match a query."""
        page, completeness = await self._query(lambda db: search.page(db, query), WAIT_S)
        return replace(page, completeness=completeness)

    async def get(self, transfer_id: str) -> Transfer | None:
        """Returns a transfer with the hash of its audit record, or None if there is none. Raises Indexing."""
        def find(db: sqlite3.Connection) -> tuple[Transfer, bytes] | None:
            if (no := search.key_of(db, transfer_id)) is None:
                return None
            (prefix,) = db.execute("SELECT hash FROM transfers WHERE no = ?", (no,)).fetchone()
            return search.transfer_at(db, no), prefix

        if (found := await self.read(find)) is None:
            return None
        transfer, prefix = found
        wanted = AuditQuery(after=transfer.record_index - 1, before=transfer.record_index + 1)
        return replace(transfer, record_hash=await self._audit.read(lambda audit: next(
            (record["hash"] for record in audit.records(wanted) if record["hash"].startswith(prefix.hex())), "")))

    async def timeline(self, transfer_id: str) -> Timeline | None:
        """Returns the timeline of a transfer, or None if there is none. Raises Indexing if it may not be indexed yet.
        """
        def find(db: sqlite3.Connection) -> Timeline | None:
            no = search.key_of(db, transfer_id)
            return None if no is None else timeline_of(db, no)

        timeline, completeness = await self._query(find, WAIT_S)
        if timeline is None and completeness.indexing:
            raise Indexing(completeness)
        return timeline and replace(timeline, completeness=completeness)

    async def read(self, work: Callable[[sqlite3.Connection], T]) -> T:
        """Calls `work` in a thread with a read-only connection to the up-to-date index. Raises Indexing.

        search.py has functions for such a connection, and `builder.warnings_of` says whether records are missing.
        """
        result, completeness = await self._query(work, READ_WAIT_S)
        if completeness.indexing:
            raise Indexing(completeness)
        return result

    @contextmanager
    def pack_filter(self) -> Iterator[PackFilter | None]:
        """Yields what the index knows about the audit log's packs, or None. This blocks, and indexes nothing."""
        with ExitStack() as stack:
            known = None
            if self._done:
                try:
                    known = PackFilter(stack.enter_context(closing(database.open_reader(self._path))))
                except FAILURES as error:
                    log_sql_error(error, "the transfer index")
            yield known

    async def _query(self, work: Callable[[sqlite3.Connection], T], wait_s: float) -> tuple[T, Completeness]:
        def run() -> tuple[T, Position, list[str]]:
            with closing(database.open_reader(self._path)) as db:
                return work(db), database.position_of(db), warnings_of(db)

        await self._barrier()
        total = self._machine.audit_archive.records
        for is_last in (False, True):
            await self._catch_up(total, wait_s)
            generation = self._generation
            try:
                result, position, warnings = await trio.to_thread.run_sync(run, limiter=self._threads)
                break
            except sqlite3.Error as error:
                if is_damage(error) and generation == self._generation:
                    self._child_work.cancel()
                    async with self._writing:
                        await self._failed(error)
                if is_last:
                    log_sql_error(error, "the transfer index")
                    problem = self._problem or database.problem_of(error)
                    raise RaftmftError(f"the transfer index of this node cannot be read: {problem}; "
                                       "see the node's log, or ask another node") from None
        if warnings and trio.current_time() - self._gaps_tried_s >= GAPS_AGAIN_S:
            self._gaps_due, self._gaps_tried_s = True, trio.current_time()
            self._due.set()
        if position.records >= total:
            return result, Completeness(None, tuple(warnings))
        if self._problem:
            warnings.append(f"the transfer index cannot be updated: {self._problem}")
        return result, Completeness(Progress(position.records, total, self._problem), tuple(warnings))

    # --- indexing in a thread ----------------------------------------------------------------------------------------
    async def _catch_up(self, total: int, wait_s: float) -> None:
        """Tries to index the first `total` records."""
        if self._done is None or not self._path.exists():
            await self._in_thread(0)
        if total - (self._done or 0) > MAX_QUERY_BACKLOG:
            self._due.set()
            with trio.move_on_after(wait_s):
                while total - (self._done or 0) > MAX_QUERY_BACKLOG and not self._problem:
                    await self._advanced.wait()
        if 0 < total - (self._done or 0) <= MAX_QUERY_BACKLOG:
            await self._in_thread(total)

    async def _in_thread(self, total: int) -> None:
        """Creates or checks the file, and indexes the first `total` records. A failure is left in `_problem`."""
        self._child_work.cancel()  # on a busy host, the child may not get enough CPU time
        async with self._writing:
            for _ in range(2):
                if total and not self._has_space():
                    self._report(self._done, NO_SPACE)
                    return
                try:
                    done = await trio.to_thread.run_sync(self._index, total)
                    self._report(done, "" if total or self._done is None else self._problem)
                    return
                except FAILURES as error:
                    if not await self._failed(error):
                        return

    def _index(self, total: int) -> int:
        def read(chunk_id: bytes) -> bytes | bytearray:
            return trio.from_thread.run(self._audit.chunk, chunk_id)

        deadline_s = time.monotonic() + MAX_CATCH_UP_S
        with closing(database.open_writer(self._path)) as db:
            builder = Builder(db, self._machine.path, read)
            if self._had_crashed and db.execute("SELECT boot FROM position").fetchone() != (database.boot_id(),):
                raise Unusable("the host may have lost power while it was written")
            self._had_crashed = False
            done = (builder.check() if self._done is None else database.position_of(db)).records
            while 0 < total - done <= MAX_QUERY_BACKLOG and time.monotonic() < deadline_s:
                position, is_at_end = builder.add_batch(1)
                done = position.records
                if is_at_end:
                    break
            return done

    async def _failed(self, error: BaseException) -> bool:
        """Deletes the file if it is unusable, and returns whether it did. The caller holds `_writing`."""
        if not is_damage(error):
            self._report(self._done, database.problem_of(error))
            return False
        log.warning("the transfer index will be rebuilt from the audit log: %s", error, extra=fields(file=self._path))
        self._generation += 1
        self._report(None, "")
        try:
            await trio.to_thread.run_sync(database.discard, self._path)
        except OSError as failure:
            self._report(None, str(failure))
            return False
        return True

    def _report(self, done: int | None, problem: str) -> None:
        if problem and problem != self._problem:
            log.warning("the transfer index cannot be updated: %s", problem, extra=fields(file=self._path))
        self._done, self._problem = done, problem
        self._advanced.set()
        self._advanced = trio.Event()

    # --- indexing in the background ----------------------------------------------------------------------------------
    async def run(self) -> None:
        """Indexes large backlogs until cancelled."""
        try:
            if self._path.exists():
                await self._in_thread(0)
            self._applied()
            while True:
                await self._due.wait()
                self._due = trio.Event()
                await self._try_gaps()
                if self._backlog() >= BACKGROUND_RECORDS:
                    await self._index_backlog()
        finally:
            with trio.move_on_after(MAX_EXIT_S, shield=True), suppress(OSError):
                await trio.to_thread.run_sync(database.sync, self._path, abandon_on_cancel=True)

    def _backlog(self) -> int:
        return self._machine.audit_archive.records - (self._done or 0)

    def _has_space(self) -> bool:
        """A disk that takes no more content still has a reserve. A little of it is used to show the refused uploads."""
        disk = self._disk()
        return disk.has_space or (disk is not Disk.STUCK and self._backlog() <= MAX_BACKLOG_IN_RESERVE)

    def _applied(self, *_: object) -> None:
        if self._backlog() >= BACKGROUND_RECORDS and not self._is_witness():
            self._due.set()

    async def _index_backlog(self) -> None:
        """Runs the child process. After a failure, it waits and asks for another attempt."""
        await self._in_thread(0)  # checks the file, after any query that is indexing
        try:
            if self._done is not None and self._backlog() >= BACKGROUND_RECORDS:
                await self._run_child()
        except (*FAILURES, trio.BrokenResourceError) as error:
            async with self._writing:
                await self._failed(error)
        if self._problem or self._done is None:
            await trio.sleep(AGAIN_S)
            self._applied()

    async def _run_child(self) -> None:
        """Runs a child process until it has had no work for LINGER_S, or a query has taken over."""
        if not self._has_space():
            raise RaftmftError(NO_SPACE)
        process = await trio.lowlevel.open_process(
            python_command("-m", "raftmft.node.transfers.child", str(self._path), self._machine.path),
            stdin=subprocess.PIPE, stdout=subprocess.PIPE,
            env={**os.environ, "PYTHONPATH": os.pathsep.join(map(os.path.abspath, sys.path))})
        assert process.stdin is not None and process.stdout is not None
        try:
            while self._backlog() >= BACKGROUND_RECORDS and self._done is not None:
                with trio.CancelScope() as self._child_work:
                    async with self._writing:
                        await self._serve_child(process.stdin, process.stdout)
                if self._child_work.cancelled_caught:
                    break
                self._due = trio.Event()
                with trio.move_on_after(LINGER_S):
                    await self._due.wait()
            self._applied()
        finally:
            process.kill()
            with trio.move_on_after(MAX_EXIT_S, shield=True):
                await process.stdin.aclose()
                await process.stdout.aclose()
                await process.wait()

    async def _serve_child(self, requests: trio.abc.SendStream, answers: trio.abc.ReceiveStream) -> None:
        self._report(self._done, "")
        await requests.send_all(b"\n")
        received = b""
        while True:
            while b"\n" not in received:
                if not (data := await answers.receive_some()):
                    raise RaftmftError("the indexing process has ended unexpectedly")
                received += data
            line, _, received = received.partition(b"\n")
            message: dict[str, Any] = json.loads(line)
            if "error" in message:
                raise (Unusable if message["is_damage"] else RaftmftError)(message["error"])
            if "done" in message:
                self._report(message["done"], "")
            if message.get("is_at_end"):
                return
            if not self._has_space():
                raise RaftmftError(NO_SPACE)
            if "chunk" in message:
                await requests.send_all(await self._pack_message(bytes.fromhex(message["chunk"])))

    async def _pack_message(self, chunk_id: bytes) -> bytes:
        try:
            data = await self._audit.chunk(chunk_id)
        except (RaftmftError, OSError):
            return b"-1\n"
        return b"%d\n%b" % (len(data), bytes(data))

    async def _try_gaps(self) -> None:
        """Rebuilds the index if a pack that it has skipped can be read now, since later rows depend on its records."""
        def is_any_readable(audit: AuditLog) -> bool:
            with closing(database.open_reader(self._path)) as db:
                starts = db.execute("SELECT start FROM gaps ORDER BY random() LIMIT ?", (MAX_GAPS_TRIED,)).fetchall()
            for start, in starts:
                with suppress(PackUnreadable):
                    return bool(audit.lines_of(audit.packs("start = ?", start)[0]))
            return False

        if not self._gaps_due:
            return
        self._gaps_due = False
        try:
            if await self._audit.read(is_any_readable):
                async with self._writing:
                    await self._failed(Unusable("audit records that it lacks can be read again"))
        except FAILURES as error:
            log_sql_error(error, "the transfer index")
