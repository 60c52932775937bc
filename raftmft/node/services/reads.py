"""Answers the workers' requests to open files for reading, and records the opens and their ends.

In strict mode (the default), each open is a command that is committed before the reply. In relaxed mode
(`audit.opens`), the reply comes from this node's state after a read barrier, so it is still linearizable, and the open
waits in memory to be recorded in a batch (RecordOpens). Waiting opens are recorded after RECORD_DELAY_S, when there are
RECORDS_AT_ONCE of them, before the end of a read or session is recorded, before a command that refers to an open, and
on a drain. While MAX_WAITING are waiting, because the Raft log is slow or unreachable, further opens are strict, so
that none is dropped. Opens that a worker has answered itself join the same list (local_opens.py).

Only one batch is in progress at a time, and its opens stay in the list until its outcome is known. The list is thus in
the order in which opens were answered. A batch with an unknown outcome is proposed again, and the state machine skips
the numbers that it has already recorded (core/fs/opens.py). Waiting opens are lost only if this process ends.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, NamedTuple

import trio

from raftmft.core.commands import OpenRead, Path, ReadEnd, RecordOpens
from raftmft.core.features import SIXTH
from raftmft.core.fs import downloads
from raftmft.core.fs.commands import ReadReport
from raftmft.core.fs.ranges import Range
from raftmft.core.outcome import Rejection
from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.node.epoch import Epoch
from raftmft.node.errors import Rejected
from raftmft.node.services.batches import Batcher
from raftmft.node.state import ReplicatedState
from raftmft.node.workers.responder import Responder
from raftmft.wakeups import beat
from raftmft.wire.worker.reads import ReadEnded

log = logging.getLogger(__name__)

READ_END_DELAY_S = 0.25
READ_ENDS_AT_ONCE = 500
READ_ENDS_WAITING = 50_000
RECORD_DELAY_S = 0.5
"""Relaxed opens must be in the log within one second. The other half of it is for the commit."""
RECORDS_AT_ONCE = 500
RECORD_BYTES_AT_ONCE = 256 << 10
"""Limits the size of a batch to well below the maximum size of a command (wire/commands.py)."""
MAX_WAITING = 10_000
LOOK_EVERY_S = 5.0
REPORT_EVERY_S = 60.0
"""How often a node without opens reports the index from which it reads. Deletion of old content waits for that."""
AGAIN_S = 0.25
_FIXED_BYTES = 100


@dataclass(frozen=True, slots=True)
class Open:
    """An open that was answered but is not recorded yet. RecordOpens describes the fields."""

    number: int
    session: int
    user: str
    address: str
    file: int
    version: int
    path: str
    size: int
    digest: str
    at: int

    @property
    def fields(self) -> tuple[int, int, str, str, int, int, str, int, str, int]:
        """The fields in the order that RecordOpens uses."""
        return (self.number, self.session, self.user, self.address, self.file, self.version, self.path, self.size,
                self.digest, self.at)

    @property
    def size_bytes(self) -> int:
        """An approximate upper bound for its size in a command."""
        return _FIXED_BYTES + 4 * (len(self.path) + len(self.user) + len(self.address)) + len(self.digest)


class End(NamedTuple):
    """How a read ended; see ReadReport."""

    session: int
    open: int
    sent: int
    size: int
    ending: str
    ranges: tuple[Range, ...]

    @property
    def for_level_5(self) -> tuple[int, int, int, bool]:
        """The fields for ReadEnd, which judges completeness by the byte count. No byte is therefore counted twice."""
        distinct = sum(end - start for start, end in self.ranges)
        return self.session, self.open, distinct, self.ending in (downloads.CLOSED, downloads.CHECKSUM)

    @staticmethod
    def of(report: ReadEnded, number: int) -> End:
        """Returns the end that a worker has reported for the open with this ID. Raises ValueError if it is invalid."""
        ranges = report.ranges[:downloads.MAX_REPORTED_RANGES]
        counts = sum(ranges, (report.sent, report.size))
        if min(counts) < 0 or max(counts) >= 1 << 63:
            raise ValueError("a number of bytes is out of range")
        if report.ending not in downloads.ENDINGS:
            raise ValueError("unknown ending of a read")
        return End(report.session, number, report.sent, report.size, report.ending, ranges)


class Reads:
    """The open reads of this node. `run` must be running to record them."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, member: str) -> None:
        self._state, self._epoch, self._member = state, epoch, member
        self._waiting: list[Open] = []
        self._last_number = 0
        self._recording = trio.Lock()
        self._wake = trio.Event()
        self._ends: Batcher[End] = Batcher(
            self._commit_ends, delay_s=READ_END_DELAY_S, most_at_once=READ_ENDS_AT_ONCE,
            most_waiting=READ_ENDS_WAITING)
        self.uncollected_from: Callable[[], list[int]] = list
        """Returns, for each worker that answers opens, the oldest state that its uncollected ones can have read."""

    @property
    def is_full(self) -> bool:
        """Whether so many opens wait to be recorded that further ones must be strict."""
        return len(self._waiting) >= MAX_WAITING

    async def run(self) -> None:
        """Records opens and their ends, until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._ends.run)
            nursery.start_soon(self._run_records)
            nursery.start_soon(self._report_position)

    def open(self, session: int, path: Path, reply: Responder[Any], opened: Callable[[dict[str, Any]], object],
             rejected: Callable[[Rejected], object]) -> None:
        """Opens a file and calls the step `opened` with the result of OpenRead, or the step `rejected`.

        In relaxed mode, the open is recorded later. If the request is abandoned, the open may still be recorded
        although nothing was read.
        """
        machine = self._state.machine

        def commit() -> None:
            reply.after_commit(self._epoch, OpenRead(session, path), opened, rejected=rejected)

        def read() -> object:
            if not machine.options.opens_are_relaxed:  # check again in the state that is read (core/fs/opens.py)
                commit()
                return None
            try:
                value = self._answer(session, path)
            except Rejected as refusal:
                return rejected(refusal)
            return opened(value)

        if machine.options.opens_are_relaxed and not self.is_full:
            reply.after_barrier(self._epoch, read)
        else:
            commit()

    def answered(self, session: int, user: str, address: str, file: int, version: int, path: str, size: int,
                 digest: str, at: int) -> int:
        """Queues an open that was answered from the state at the Raft index `at`, and returns its ID."""
        self._last_number = max(self._last_number, self._state.machine.opens.recorded(self._member)) + 1
        self._waiting.append(Open(self._last_number, session, user, address, file, version, path, size, digest, at))
        if len(self._waiting) in (1, RECORDS_AT_ONCE):
            self._wake.set()
        return -self._last_number

    def ended(self, end: End) -> None:
        """Queues the end of a read for recording."""
        self._ends.add(end)

    async def settle(self, session: int) -> None:
        """Records all waiting opens if the session has any. Raises like `record`."""
        if any(one.session == session for one in self._waiting):
            await self.record()

    async def finish(self) -> None:
        """Commits the waiting opens and ends if possible. Called at the end of a session and on a clean shutdown."""
        try:
            await self.record()
        except RaftmftError as error:
            log.warning("%d opens could not be recorded yet: %s", len(self._waiting), error,
                        extra=fields(count=len(self._waiting)))
            return  # their ends cannot be recorded before them
        await self._ends.finish()

    async def record(self) -> None:
        """Records every open that was answered before the call. Raises RaftmftError if that is not confirmed.

        After an error or cancellation, the opens keep waiting.
        """
        last = self._waiting[-1].number if self._waiting else 0
        async with self._recording:
            while self._waiting and self._waiting[0].number <= last:
                await self._record_some()

    # --- relaxed opens -------------------------------------------------------------------------------
    def _answer(self, session: int, path: Path) -> dict[str, Any]:
        """Answers an open from the current state and queues it for recording. No await may separate the two."""
        found = self._state.machine.opens.look(session, path)
        if isinstance(found, Rejection):
            raise Rejected(found.code, found.text)
        value, who, where = found
        number = self.answered(session, who.user, who.address, value["file"], value["version"], where, value["size"],
                               value["digest"], self._state.applied)
        return {"open": number, **value}

    async def _record_some(self) -> None:
        """Records the oldest batch, which may be empty. Only one task may call this at a time."""
        batch, size = 0, 0
        for one in self._waiting[:RECORDS_AT_ONCE]:
            size += one.size_bytes
            if batch and size > RECORD_BYTES_AT_ONCE:
                break
            batch += 1
        taken = self._waiting[:batch]
        oldest = min([self._state.applied, *self.uncollected_from(), *[one.at for one in self._waiting[batch:]]])
        await self._epoch.value(RecordOpens(self._member, tuple(one.fields for one in taken), oldest))
        del self._waiting[:batch]  # new opens were only appended

    async def _run_records(self) -> None:
        while True:
            await self._wake.wait()
            self._wake = trio.Event()
            if len(self._waiting) < RECORDS_AT_ONCE:
                with trio.move_on_after(RECORD_DELAY_S):
                    await self._wake.wait()
            try:
                await self.record()
            except RaftmftError as error:
                log.warning("%d opens could not be recorded yet: %s", len(self._waiting), error,
                            extra=fields(count=len(self._waiting)))
                await trio.sleep(AGAIN_S)
            self._wake = trio.Event()
            if self._waiting:
                self._wake.set()

    async def _report_position(self) -> None:
        """Periodically records the index from which this member reads, or that it has stopped relaxed opens."""
        reported_at = trio.current_time()
        while True:
            await beat(LOOK_EVERY_S)
            opens, is_relaxed = self._state.machine.opens, self._state.machine.options.opens_are_relaxed
            if not opens.reads_from(self._member):
                continue
            if is_relaxed and (self._waiting or trio.current_time() - reported_at < REPORT_EVERY_S):
                continue
            try:
                async with self._recording:
                    await self._record_some()
                reported_at = trio.current_time()
            except RaftmftError as error:
                log.debug("could not record this node's read position; will retry: %s", error)

    async def _commit_ends(self, ends: list[End]) -> None:
        await self.record()  # an end that precedes its open would be ignored
        if self._state.machine.settings.level >= SIXTH:
            await self._epoch.execute(ReadReport(tuple(end[:] for end in ends)))
        else:
            await self._epoch.execute(ReadEnd(tuple(end.for_level_5 for end in ends)))
