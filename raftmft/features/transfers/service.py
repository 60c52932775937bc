"""The transfer index of a running node.

Indexing must not slow transfers down, and the node has one interpreter lock. Records are therefore not indexed as they
are written. Once enough have accumulated, a child process with a low priority indexes them (child.py). A query indexes
the small remainder itself, in a thread, so it sees everything that was acknowledged before it.

No failure of the index stops the node. A file that is damaged or does not match the log is deleted and rebuilt, newest
records first (core/audit/DESIGN.md). While the index is behind for any reason, every answer says so.
"""

from __future__ import annotations

import logging
import math
import sqlite3
import threading
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import replace
from itertools import batched
from pathlib import Path

import trio

from raftmft.coordination.swim import DiskStatus
from raftmft.core.audit.commands import AuditExpire, AuditPack
from raftmft.core.audit.log import AuditLog
from raftmft.core.audit.packs import PackUnreadable
from raftmft.core.audit.query import AuditQuery
from raftmft.core.identity.commands import Logout
from raftmft.core.outcome import Code
from raftmft.core.sqlite_errors import log_sql_error
from raftmft.errors import RaftmftError
from raftmft.features.audit.reading import AuditReader
from raftmft.features.transfers import current, database, process, pruning, search
from raftmft.features.transfers.accounts import Accounts, open_accounts
from raftmft.features.transfers.builder import NO_SPACE, Builder, warnings_of
from raftmft.features.transfers.database import FAILURES, IndexPosition, Start, Unusable, is_damage
from raftmft.features.transfers.model import (
    Completeness,
    IndexingProgress,
    Timeline,
    Transfer,
    TransferPage,
    TransferQuery,
)
from raftmft.features.transfers.terms import PackFilter
from raftmft.features.transfers.timeline import limited_timeline_of, timeline_of
from raftmft.logs.lines import fields
from raftmft.node.config.view import interrupt_on_cancel
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.errors import Rejected
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import note_run
from raftmft.text.display import clipped

log = logging.getLogger(__name__)

BACKGROUND_RECORDS = 8192
"""The backlog at which the child process is started."""
MAX_QUERY_BACKLOG = 16_384
"""The largest backlog that a query indexes itself."""
FIRST_PASS_RECORDS = 8192
"""A rebuild first indexes this many of the newest records."""
PASS_FACTOR = 16
"""Each further pass indexes this many times as many records."""
BARRIER_AGAIN_S = 1.0
WAIT_S = 2.0
"""How long a query waits for the child process to reduce a larger backlog."""
READ_WAIT_S = 15.0
"""How long `read` waits for that."""
MAX_BACKLOG_IN_RESERVE = 65_536
MAX_CATCH_UP_S = 8.0
LINGER_S = 30.0
"""How long the child process waits for more work, so that a busy node does not start one for each batch."""
AGAIN_S = 10.0
GAPS_AGAIN_S = 60.0
MAX_SYNC_S = 5.0
MAX_THREADS = 2
MAX_GAPS_TRIED = 8
CAUSES_AT_ONCE = 100
"""The number of transfers whose causes are looked up before other tasks can run."""
_REBUILT = "the transfer index will be rebuilt from the audit log: %s"


class Indexing(RaftmftError):
    """The answer needs records that are not indexed yet."""

    def __init__(self, completeness: Completeness) -> None:
        done, total, _ = completeness.indexing or IndexingProgress(0, 0)
        super().__init__(
            "; ".join(
                (
                    f"the transfer index of this node has {done:,} of {total:,} audit records so far",
                    *completeness.warnings,
                    "try again later, or ask another node",
                )
            )
        )


class Transfers:
    """The index at `path`. `barrier` is the read barrier. A witness, which stores no packs, indexes only on request.

    All queries raise RaftmftError if there is no quorum or the index cannot be read.
    """

    def __init__(
        self,
        path: Path,
        state: ReplicatedState,
        barrier: Callable[[], Awaitable[None]],
        audit: AuditReader,
        disk: Callable[[], DiskStatus] = lambda: DiskStatus.FINE,
        is_witness: Callable[[], bool] = lambda: False,
        had_crashed: bool = False,
        *,
        wait_s: float = WAIT_S,
        read_wait_s: float = READ_WAIT_S,
    ) -> None:
        self._path = path
        self._machine = state.machine
        self._barrier = barrier
        self._audit = audit
        self.wait_s = wait_s
        self.read_wait_s = read_wait_s
        self._disk = disk
        self._is_witness = is_witness
        self._had_crashed = had_crashed
        self._done: int | None = None
        """The number of the last indexed record, or None until the file has been checked against the log."""
        self._problem = ""
        self._generation = 0
        """Counts the times that the file was deleted."""
        self._gaps_due = False
        self._gaps_tried_s = -math.inf
        self._writing = trio.Lock()
        self._threads = trio.CapacityLimiter(MAX_THREADS)
        self._due = trio.Event()
        self._advanced = trio.Event()
        self._child_work = trio.CancelScope()
        self._start = Start()
        self._next_path = Path(f"{path}.next")
        """The file of a rebuild's next pass."""
        self._next_done = 0
        """The number of records in that file."""
        self._next_problem = ""
        """Why the next pass does not advance."""
        self._replacing = threading.Lock()
        """Keeps a reader from opening one file with the write-ahead log of another."""
        self._start_due = trio.Event()
        state.subscribe(self._applied, (AuditPack, Logout))
        state.subscribe(lambda *_: self._start_due.set(), (AuditExpire,))
        state.on_installed(lambda: self._start_due.set())

    # --- queries -------------------------------------------------------------------------------------------------
    async def page(self, query: TransferQuery, actor: str = "") -> TransferPage:
        """Returns the newest transfers that match a query. If `actor` is a manager, only those of their users."""

        def find(db: sqlite3.Connection, accounts: Accounts) -> TransferPage:
            scope = accounts.scope(query.user, any_holder=query.any_holder)
            found = search.page(db, query, scope)
            return TransferPage(
                list(map(accounts.shown, current.with_unrecorded(db, accounts.view, found.transfers))),
                found.next,
                hides_holders=bool(scope and query.user and accounts.hides_holders(query.user)),
            )

        page, completeness = await self.read_as(actor, find)
        page = page or TransferPage([], None)
        transfers: list[Transfer] = []
        for some in batched(page.transfers, CAUSES_AT_ONCE, strict=False):
            transfers += [self._with_causes(one, actor) for one in some]
            await trio.lowlevel.checkpoint()
        return replace(page, transfers=transfers, completeness=completeness)

    async def check_names(self, query: TransferQuery, actor: str = "") -> None:
        """Raises Rejected if a query's rule or connection is unknown, because no result would seem like good news."""
        for kind, name, find, alone in (
            ("rule", query.rule, self._machine.rules.all.get, TransferQuery(rule=query.rule, limit=1)),
            (
                "connection",
                query.connection,
                self._machine.connections.get,
                TransferQuery(connection=query.connection, limit=1),
            ),
        ):
            if name is not None and self._machine.managers.part_of(actor) is not None:
                raise Rejected(Code.PERMISSION, f"a manager cannot search by {kind}; omit that filter")
            if name is not None and find(name) is None:
                history = await self.page(alone)
                if not history.transfers and not history.completeness.indexing:
                    raise Rejected(
                        Code.NOT_FOUND,
                        f"there is no {kind} {clipped(name)}, and no transfer has had one; see raftmft {kind} list",
                    )

    def _with_causes(self, transfer: Transfer, actor: str) -> Transfer:
        is_limited = bool(transfer.deliveries) and self._machine.managers.part_of(actor) is not None
        return current.with_causes(self._machine, transfer, now_ms(), is_limited=is_limited)

    async def read_as[T](
        self, actor: str, work: Callable[[sqlite3.Connection, Accounts], T]
    ) -> tuple[T | None, Completeness]:
        """Calls `work` in a thread with the index as it is, and with the accounts that `actor` sees.

        The result is None if the actor is a manager and the index lacks the newest records.
        """

        def run(db: sqlite3.Connection) -> T:
            with open_accounts(db, self._machine.path, actor) as accounts:
                return work(db, accounts)

        result, completeness = await self._query(run, self.wait_s)
        return None if self._must_wait(actor, completeness) else result, completeness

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
        return replace(
            transfer,
            record_hash=await self._audit.read(
                lambda audit: next(
                    (record["hash"] for record in audit.records(wanted) if record["hash"].startswith(prefix.hex())), ""
                )
            ),
        )

    async def timeline(self, transfer_id: str, name: str = "", actor: str = "") -> Timeline | None:
        """Returns the timeline of a transfer, or None if there is none.

        Raises Indexing if it may not be indexed yet.
        """

        def find(db: sqlite3.Connection) -> Timeline | None:
            if (no := search.key_of(db, transfer_id)) is None:
                return None
            with open_accounts(db, self._machine.path, actor) as accounts:
                found = limited_timeline_of(db, no, accounts) if accounts.is_limited else timeline_of(db, no, name)
                if found is None:
                    return None
                (transfer,) = current.with_unrecorded(db, accounts.view, [found.transfer])
                return replace(found, transfer=accounts.shown(transfer))

        timeline, completeness = await self._query(find, self.wait_s)
        if (timeline is None and completeness.indexing) or self._must_wait(actor, completeness):
            raise Indexing(completeness)
        return timeline and replace(
            timeline, transfer=self._with_causes(timeline.transfer, actor), completeness=completeness
        )

    async def read[T](self, work: Callable[[sqlite3.Connection], T]) -> T:
        """Calls `work` in a thread with a read-only connection to the up-to-date index. Raises Indexing.

        search.py has functions for such a connection, and `builder.warnings_of` says whether records are missing.
        """
        deadline_s = trio.current_time() + self.read_wait_s
        result, completeness = await self._query(work, self.read_wait_s)
        if completeness.indexed_since_ms is not None:
            with trio.move_on_at(deadline_s):
                while self._is_partial() and not self._next_problem:
                    await self._advanced.wait()
            result, completeness = await self._query(work, self.wait_s)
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
                    known = PackFilter(stack.enter_context(self._reader()))
                except FAILURES as error:
                    log_sql_error(error, "the transfer index")
            yield known

    def _must_wait(self, actor: str, completeness: Completeness) -> bool:
        """An index that lacks the newest records may not know that a manager's user has taken over a name."""
        is_behind = completeness.indexing is not None and completeness.indexed_since_ms is None
        return is_behind and self._machine.managers.part_of(actor) is not None

    def _reader(self) -> closing[sqlite3.Connection]:
        with self._replacing:
            return closing(database.open_reader(self._path))

    async def _query[T](self, work: Callable[[sqlite3.Connection], T], wait_s: float) -> tuple[T, Completeness]:
        def run() -> tuple[T, Start, IndexPosition, list[str]]:
            with self._reader() as db:
                interrupt_on_cancel(db)
                return work(db), database.start_of(db), database.position_of(db), warnings_of(db)

        await self._barrier()
        total = self._machine.audit_archive.records
        for is_last in (False, True):
            await self._catch_up(total, wait_s)
            generation = self._generation
            try:
                result, start, position, warnings = await trio.to_thread.run_sync(run, limiter=self._threads)
                break
            except sqlite3.Error as error:
                await trio.lowlevel.checkpoint_if_cancelled()
                if is_damage(error) and generation == self._generation:
                    self._child_work.cancel()
                    async with self._writing:
                        await self._failed(error)
                if is_last:
                    log_sql_error(error, "the transfer index")
                    problem = self._problem or database.problem_of(error)
                    raise RaftmftError(
                        f"the transfer index of this node cannot be read: {problem}; "
                        "see the node's log, or ask another node"
                    ) from None
        if warnings and trio.current_time() - self._gaps_tried_s >= GAPS_AGAIN_S:
            self._gaps_due = True
            self._gaps_tried_s = trio.current_time()
            self._due.set()
        removed = self._machine.audit.removed.records
        is_current = position.records >= total
        if is_current and start.records <= removed:
            return result, Completeness(None, tuple(warnings))
        if problem := self._problem or self._next_problem:
            warnings.append(f"the transfer index cannot be updated: {problem}")
        done = max(position.records - max(start.records, removed), self._next_done)
        return result, Completeness(
            IndexingProgress(done, max(done, total - removed), problem),
            tuple(warnings),
            start.time_ms + 1 if is_current else None,
        )

    # --- indexing in a thread ----------------------------------------------------------------------------------------
    async def _catch_up(self, total: int, wait_s: float) -> None:
        """Tries to index the first `total` records."""
        if self._done is None or not self._path.exists() or self._start.records < self._machine.audit.removed.records:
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
                    self._start, done = await trio.to_thread.run_sync(self._index, total)
                    if self._is_partial():
                        self._start_due.set()
                    self._report(done, "" if total or self._done is None else self._problem)
                    return
                except FAILURES as error:
                    if not await self._failed(error):
                        return

    def _builder(self, db: sqlite3.Connection) -> Builder:
        return Builder(db, self._machine.path, lambda chunk_id: trio.from_thread.run(self._audit.chunk, chunk_id))

    def _check_boot(self) -> None:
        """After a crash, deletes the files that a power cut may have damaged."""
        for path in filter(Path.exists, (self._path, self._next_path) if self._had_crashed else ()):
            try:
                with closing(database.open_writer(path)) as db:
                    if db.execute("SELECT boot FROM position").fetchone() != (database.boot_id(),):
                        raise Unusable("the host may have lost power while it was written")
            except sqlite3.Error as error:
                if not is_damage(error):
                    raise
                log.warning(_REBUILT, error, extra=fields(file=path))
                database.discard(path)
        self._had_crashed = False

    def _index(self, total: int) -> tuple[Start, int]:
        deadline_s = time.monotonic() + MAX_CATCH_UP_S
        self._check_boot()
        with closing(database.open_writer(self._path)) as db:
            builder = self._builder(db)
            start = builder.set_start(FIRST_PASS_RECORDS)
            done = (builder.check() if self._done is None else database.position_of(db)).records
            while 0 < total - done <= MAX_QUERY_BACKLOG and time.monotonic() < deadline_s:
                position, is_at_end = builder.add_batch(1)
                done = position.records
                if is_at_end:
                    break
            return start, done

    async def _failed(self, error: BaseException) -> bool:
        """Deletes the file if it is unusable, and returns whether it did. The caller holds `_writing`."""
        if not is_damage(error):
            self._report(self._done, database.problem_of(error))
            return False
        log.warning(_REBUILT, error, extra=fields(file=self._path))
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
        self._done = done
        self._problem = problem
        self._advanced.set()
        self._advanced = trio.Event()

    # --- indexing in the background ----------------------------------------------------------------------------------
    async def run(self) -> None:
        """Indexes large backlogs, completes a rebuild and prunes, until cancelled."""
        try:
            async with self._writing:
                with suppress(*FAILURES):  # `_index` tries again, and reports it
                    await trio.to_thread.run_sync(self._check_boot)
            await self._wait_for_replay()
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._follow_start)
                await self._follow_end()
        finally:
            with trio.move_on_after(MAX_SYNC_S, shield=True), suppress(OSError):
                for path in (self._path, self._next_path):
                    await trio.to_thread.run_sync(database.sync, path, abandon_on_cancel=True)

    async def _wait_for_replay(self) -> None:
        """After a crash, the index may be ahead of the state, and would be mistaken for that of another log."""
        while self._path.exists() or self._next_path.exists():
            with suppress(RaftmftError):
                return await self._barrier()
            await trio.sleep(BARRIER_AGAIN_S)

    async def _follow_end(self) -> None:
        self._applied()
        while True:
            await self._due.wait()
            self._due = trio.Event()
            await self._try_gaps()
            if self._backlog() >= BACKGROUND_RECORDS:
                await self._index_backlog()
            note_run()

    def _backlog(self) -> int:
        return self._machine.audit_archive.records - (self._done or 0)

    def _has_space(self) -> bool:
        """A disk that takes no more content still has a reserve. A little of it is used to show the refused uploads."""
        disk = self._disk()
        return disk.has_space or (disk is not DiskStatus.STUCK and self._backlog() <= MAX_BACKLOG_IN_RESERVE)

    def _check_space(self) -> None:
        if not self._has_space():
            raise RaftmftError(NO_SPACE)

    def _applied(self, *_: object) -> None:
        if self._backlog() >= BACKGROUND_RECORDS and not self._is_witness():
            self._due.set()

    async def _index_backlog(self) -> None:
        """Runs the child process. After a failure, it waits and asks for another attempt."""
        await self._in_thread(0)  # checks the file, after any query that is indexing
        try:
            if self._done is not None and self._backlog() >= BACKGROUND_RECORDS:
                await self._run_child()
        except FAILURES as error:
            async with self._writing:
                await self._failed(error)
        if self._problem or self._done is None:
            await trio.sleep(AGAIN_S)
            self._applied()

    async def _run_child(self) -> None:
        """Runs a child process until it has had no work for LINGER_S, or a query has taken over."""
        self._check_space()
        async with process.started(self._path, self._machine.path) as child:
            while self._backlog() >= BACKGROUND_RECORDS and self._done is not None:
                with trio.CancelScope() as self._child_work:
                    async with self._writing:
                        self._report(self._done, "")
                        await process.catch_up(
                            child, self._audit.chunk, lambda done: self._report(done, ""), self._check_space
                        )
                if self._child_work.cancelled_caught:
                    break
                self._due = trio.Event()
                with trio.move_on_after(LINGER_S):
                    await self._due.wait()
            self._applied()

    async def _try_gaps(self) -> None:
        """Rebuilds the index if a pack that it has skipped can be read now, since later rows depend on its records."""

        def is_any_readable(audit: AuditLog) -> bool:
            with self._reader() as db:
                starts = db.execute("SELECT start FROM gaps ORDER BY random() LIMIT ?", (MAX_GAPS_TRIED,)).fetchall()
            for (start,) in starts:
                with suppress(PackUnreadable):
                    return any(map(audit.lines_of, audit.packs("start = ?", start)))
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

    # --- the start of the index --------------------------------------------------------------------------------------
    def _is_partial(self) -> bool:
        return self._start.records > self._machine.audit.removed.records

    async def _follow_start(self) -> None:
        """Extends or prunes the index until it begins where the log does."""
        while True:
            self._start_due = trio.Event()
            try:
                if self._path.exists():
                    await self._move_start()
            except FAILURES as error:
                if self._next_problem != (problem := database.problem_of(error)):
                    log.warning("the transfer index cannot be updated: %s", problem, extra=fields(file=self._path))
                self._next_problem = problem
                await trio.sleep(AGAIN_S)
                continue
            self._next_problem = ""
            await self._start_due.wait()

    async def _move_start(self) -> None:
        if self._done is None or self._start.records < self._machine.audit.removed.records:
            await self._in_thread(0)
            if self._problem:
                raise RaftmftError(self._problem)
        while self._is_partial():
            await self._next_pass()
        await trio.to_thread.run_sync(database.discard, self._next_path)
        while self._start.records:
            began_s = trio.current_time()
            async with self._writing:
                try:
                    if not await trio.to_thread.run_sync(self._prune):
                        return
                except FAILURES as error:
                    await self._failed(error)
                    raise
            await trio.sleep(min(trio.current_time() - began_s, AGAIN_S))

    def _prune(self) -> bool:
        with closing(database.open_writer(self._path)) as db:
            return pruning.step(db)

    async def _next_pass(self) -> None:
        """Builds an index that begins earlier, or continues to, and replaces the current one with it."""

        def prepare(newest: int) -> Start:
            with closing(database.open_writer(self._next_path)) as db:
                return self._builder(db).set_start(newest)

        def check_space() -> None:
            if not self._disk().has_space:
                raise RaftmftError(NO_SPACE)

        def advanced(done: int) -> None:
            self._next_done = done - start.records

        def install() -> None:
            with self._replacing:
                database.replace(self._next_path, self._path)

        check_space()
        try:
            covered = max(FIRST_PASS_RECORDS, self._machine.audit_archive.records - self._start.records)
            start = await trio.to_thread.run_sync(prepare, PASS_FACTOR * covered)
            self._next_problem = ""
            async with process.started(self._next_path, self._machine.path) as child:
                await process.catch_up(child, self._audit.chunk, advanced, check_space)
        except FAILURES as error:
            if is_damage(error):
                await trio.to_thread.run_sync(database.discard, self._next_path)
            raise
        async with self._writing:
            self._generation += 1
            self._done = None
            self._next_done = 0
            await trio.to_thread.run_sync(install)
            self._start = start
        await self._in_thread(0)
