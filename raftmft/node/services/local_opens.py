"""Lets workers answer opens themselves, and takes over these opens for recording (worker/local_reads.py).

While reads are leased and opens are deferred, each worker has a *report pipe* and the shared cache of chunk locations.
It writes each open to the pipe before it replies to the client, and later the end of the read. Nothing waits on a pipe
that has just been read, so a report wakes no process. The reports in a pipe survive the worker.

The node *collects* a pipe COLLECT_DELAY_S after its first report, when the worker is about to send a request that
depends on its opens, and when the worker has exited. From then on, the opens are like those that the node has answered
(reads.py). While too many of those wait to be recorded, workers are told to send their opens to the node again.

A worker may have read the state without having reported the open yet. Before the node states which content is in use,
or advances its watermark, it therefore has the worker *confirm* its reports, and then collects them.

For journaled opens, the worker also gets a journal (open_journals.py). Each confirmation says how much of it is free.
"""

from __future__ import annotations

import fcntl
import logging
import os
import time
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from select import PIPE_BUF

import trio

from raftmft.core.outcome import Code
from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.node.chunks.inuse import InUse
from raftmft.node.runtime import oplog
from raftmft.node.runtime.errors import Rejected
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.services.open_journals import JournalService
from raftmft.node.services.reads import OPTION_CHANGES, End, Reads
from raftmft.node.workers.places import PlaceCache
from raftmft.node.workers.workers import Worker
from raftmft.store import open_journal
from raftmft.wire import frames
from raftmft.wire import link as wire
from raftmft.wire.worker import handover
from raftmft.wire.worker.message import WorkerMessage
from raftmft.wire.worker.reads import OpenFile, ReadEnded
from raftmft.wire.worker.reports import CollectReports, ConfirmReports, OpenedLocally, RecordedId
from raftmft.wire.worker.routing import handles

log = logging.getLogger(__name__)

COLLECT_DELAY_S = 0.05
PIPE_BYTES = 256 << 10
"""Limits a worker's uncollected reports, to those of about 1,000 small downloads."""
CONFIRM_EVERY_S = 20.0
"""How often a worker confirms its reports, so that the watermark advances."""
CONFIRM_LIMIT_S = 4.0
RESUME_AFTER_S = 0.25
"""How often the node checks whether a worker that may not answer opens can resume."""


@dataclass(slots=True, eq=False)
class _Pipe:
    """The read end of a worker's report pipe."""

    worker: Worker
    fd: int
    reads_from: int
    """No open that is still to be collected has read a state older than this Raft index."""
    journal: str
    """The name of the worker's journal, which exists only if opens have been journaled."""
    recorded: int = 0
    released: int = 0
    """The position up to which the journal is committed, and the one that the worker knows."""
    has_exited: trio.Event = field(default_factory=trio.Event)
    may_open: bool = False
    is_ended: bool = False
    is_due: trio.Event = field(default_factory=trio.Event)
    """Set to ask for the next confirmation."""
    confirmed: trio.Event = field(default_factory=trio.Event)
    """Set when a confirmation that has not been requested yet has arrived, or when the pipe has ended."""
    ids: dict[tuple[int, int], int] = field(default_factory=dict)
    """The state machine's ID of each read in progress, by its session and the worker's ID."""
    reader: frames.FrameReader = field(default_factory=lambda: frames.FrameReader(PIPE_BUF))


@dataclass(slots=True)
class _LoggedOpen:
    """A successful open, as an `oplog.LoggedOperation`."""

    message: WorkerMessage
    index: int = 0
    value: object = None
    error: Exception | None = None


class LocalOpens:
    """Serves the report.* messages. `run` must be running."""

    def __init__(
        self, state: ReplicatedState, reads: Reads, in_use: InUse, places: PlaceCache, journals: JournalService
    ) -> None:
        self._state = state
        self._reads = reads
        self._in_use = in_use
        self._places = places
        self._journals = journals
        self._without_pipe: set[Worker] = set()
        self._pipes: dict[Worker, _Pipe] = {}
        self._changed = trio.Event()
        state.subscribe(lambda *_: self._changed.set(), OPTION_CHANGES)
        state.on_installed(lambda: self._changed.set())
        reads.on_recorded = self._release_journals
        in_use.collect_opens = self.confirm_all
        reads.uncollected_from = lambda: [pipe.reads_from for pipe in self._pipes.values() if not pipe.is_ended]

    async def run(self) -> None:
        """Gives workers their pipes while both options are set, and collects their reports, until cancelled."""
        async with trio.open_nursery() as nursery:
            while True:
                self._changed = trio.Event()
                options = self._state.machine.options
                if options.reads_are_leased and options.opens_are_deferred:
                    try:
                        self._equip(nursery)
                    except OSError as error:
                        log.warning("workers cannot answer opens themselves, so the node answers them: %s", error)
                await self._changed.wait()

    async def confirm_all(self) -> None:
        """Takes over every open that has read the state before this call. Raises RaftmftError if a worker is silent."""
        waits = [(pipe, pipe.confirmed) for pipe in self._pipes.values() if pipe.worker.sessions and not pipe.is_ended]
        for pipe, _ in waits:
            pipe.is_due.set()
        for pipe, confirmed in waits:
            with trio.move_on_after(CONFIRM_LIMIT_S):
                await confirmed.wait()
            if not confirmed.is_set():
                raise RaftmftError(f"worker {pipe.worker.number} does not respond")

    def worker_greeted(self, worker: Worker) -> None:
        """Registers a worker that is about to get the reply to its Hello."""
        self._without_pipe.add(worker)
        self._changed.set()

    def worker_gone(self, worker: Worker) -> bool:
        """Takes over the last reports of a worker that has exited, before its sessions end. Returns False if it had no
        pipe.
        """
        self._without_pipe.discard(worker)
        if (pipe := self._pipes.pop(worker, None)) is not None:
            self._collect(pipe)
            pipe.has_exited.set()
        return pipe is not None

    @handles
    def _collect_request(self, worker: Worker, request: CollectReports) -> None:
        pipe = self._pipes[worker]
        self._collect(pipe)
        if request.end is not None:
            self._ended(pipe, request.end)

    @handles
    async def _recorded_id(self, worker: Worker, request: RecordedId) -> int:
        pipe = self._pipes[worker]
        self._collect(pipe)
        number = pipe.ids.get((request.session, request.open))
        if number is None:
            raise Rejected(Code.NOT_FOUND, "the file is not open")
        await self._reads.settle(request.session)
        return number

    # --- pipes ---------------------------------------------------------------------------------------------------
    def _equip(self, nursery: trio.Nursery) -> None:
        while self._without_pipe:
            read_end, write_end = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
            with suppress(OSError):  # if the user's pipes have reached their limit, the default size will do
                fcntl.fcntl(read_end, fcntl.F_SETPIPE_SZ, PIPE_BYTES)
            worker = self._without_pipe.pop()
            pipe = self._pipes[worker] = _Pipe(worker, read_end, self._state.applied, self._journals.new_name())
            nursery.start_soon(self._serve, pipe, write_end)

    async def _serve(self, pipe: _Pipe, write_end: int) -> None:
        """Passes the pipe to its worker, collects it until the worker has closed it, and then retires its journal."""
        try:
            try:
                await self._places.share(pipe.worker)
                await pipe.worker.pass_file(handover.ReportPipe(), write_end)
            except (OSError, trio.ClosedResourceError) as error:
                log.info(
                    "worker %d did not take its report pipe, so the node answers its opens: %s",
                    pipe.worker.number,
                    error,
                    extra=fields(worker=pipe.worker.number),
                )
            finally:
                os.close(write_end)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._keep_confirming, pipe)
                nursery.start_soon(self._journals.provide, pipe.journal, partial(self._pass_journal, pipe))
                while not pipe.is_ended:
                    await trio.lowlevel.wait_readable(pipe.fd)
                    await trio.sleep(COLLECT_DELAY_S)
                    self._collect(pipe)
                nursery.cancel_scope.cancel()
        finally:
            pipe.is_ended = True
            pipe.confirmed.set()
            os.close(pipe.fd)
        await pipe.has_exited.wait()
        await self._journals.retire(pipe.journal)

    async def _pass_journal(self, pipe: _Pipe, fd: int) -> None:
        try:
            with suppress(trio.ClosedResourceError):  # the worker has exited
                await pipe.worker.pass_file(handover.JournalFile(pipe.journal), fd)
        finally:
            os.close(fd)

    def _release_journals(self, positions: dict[str, int]) -> None:
        for pipe in self._pipes.values():
            pipe.recorded = positions.get(pipe.journal, pipe.recorded)
            if pipe.recorded - pipe.released >= open_journal.RING_BYTES // 8:
                pipe.is_due.set()

    async def _keep_confirming(self, pipe: _Pipe) -> None:
        """Has the worker confirm its reports, with one request at a time, which also says whether it may open files."""
        while True:
            confirmed = pipe.confirmed
            pipe.confirmed = trio.Event()
            pipe.is_due = trio.Event()
            applied = self._state.applied
            pipe.may_open = not self._reads.is_full
            pipe.released = pipe.recorded
            try:
                await pipe.worker.link.request(ConfirmReports(pipe.may_open, pipe.released))
            except trio.BrokenResourceError, trio.ClosedResourceError:
                pass  # the worker is dead or about to be killed, and its sessions end with it
            except RaftmftError as error:
                self._stop(pipe, error)
            finally:
                confirmed.set()
            self._collect(pipe)
            pipe.reads_from = max(pipe.reads_from, applied)
            with trio.move_on_after(CONFIRM_EVERY_S if pipe.may_open else RESUME_AFTER_S):
                await pipe.is_due.wait()

    def _collect(self, pipe: _Pipe) -> None:
        """Takes over all reports that are in the pipe."""
        if pipe.is_ended:
            return
        try:  # the default size of a pipe exceeds PIPE_BYTES on systems with large pages
            data = os.read(pipe.fd, fcntl.fcntl(pipe.fd, fcntl.F_GETPIPE_SZ))
        except BlockingIOError:
            return
        pipe.is_ended = not data
        try:
            for frame in pipe.reader.feed(data):
                call = wire.parse(frame)
                report = call.message() if isinstance(call, wire.Call) else None
                if type(report) is OpenedLocally:
                    self._opened(pipe, report)
                elif type(report) is ReadEnded:
                    self._ended(pipe, report)
                else:
                    raise frames.FrameError("not a report")
        except (RaftmftError, *frames.NONSENSE) as error:
            self._stop(pipe, error)
        if pipe.may_open and self._reads.is_full:
            pipe.is_due.set()

    def _stop(self, pipe: _Pipe, error: Exception) -> None:
        log.error(
            "stopping a worker that does not report its opens correctly: %s",
            error,
            extra=fields(worker=pipe.worker.number),
        )
        pipe.is_ended = True
        pipe.worker.process.kill()

    # --- reports -------------------------------------------------------------------------------------------------
    def _opened(self, pipe: _Pipe, report: OpenedLocally) -> None:
        worker = pipe.worker
        session = report.session
        content = report.content
        if session not in worker.sessions:
            raise ValueError("the session is not one of this worker")
        if not 0 < report.at <= self._state.applied or max(report.file, report.version) >= 1 << 63 or content.problem():
            raise ValueError("the state has never had this version of a file")
        if max(report.time_ms, report.position) >= 1 << 63:
            raise ValueError("a time or position is out of range")
        user = worker.sessions[session]
        address = worker.addresses[session]
        number = pipe.ids[session, report.open] = self._reads.answered(
            (
                session,
                user,
                address,
                report.file,
                report.version,
                report.resolved,
                content.size,
                report.digest,
                report.at,
                report.label,
                report.time_ms,
            ),
            pipe.journal,
            report.position,
        )
        self._in_use.opened(session, number, report.file, report.version, content)
        pipe.reads_from = max(pipe.reads_from, report.at)
        if oplog.is_logged(OpenFile.NAME):
            oplog.write(
                _LoggedOpen(OpenFile(session, report.path)),
                report.operation_id,
                (user, address),
                time.monotonic() - report.took_s,
            )

    def _ended(self, pipe: _Pipe, report: ReadEnded) -> None:
        number = pipe.ids.pop((report.session, report.open), None)
        if number is not None:
            self._in_use.closed(report.session, number)
            self._reads.ended(End.of(report, number))
