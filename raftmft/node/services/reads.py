"""Answers the workers' requests to open files for reading, and records the opens and their ends.

In strict mode (the default), each open is a command that is committed before the reply. In relaxed mode
(`audit.opens`), the reply comes from this node's state after a read barrier, so it is still linearizable, and the open
waits in memory to be recorded in a batch (RecordReads). Waiting opens are recorded after RECORD_DELAY_S, when there are
RECORDS_AT_ONCE of them, before the end of a read or session is recorded, before a command that refers to an open, and
on a drain. While MAX_WAITING are waiting, because the Raft log is slow or unreachable, further opens are strict, so
that none is dropped. Opens that a worker has answered itself join the same list (local_opens.py).

Only one batch is in progress at a time, and its opens stay in the list until its outcome is known. The list is thus in
the order in which opens were answered. A batch with an unknown outcome is proposed again, and the state machine skips
the numbers that it has already recorded (core/fs/opens.py). Waiting opens are lost only if this process ends.

Journaled mode is relaxed mode with one more step, which closes that gap: the reply waits until the open is synced in a
local journal (open_journals.py). Without space in a journal, the open is strict. If the sync fails or is late, the
reply waits for the batch instead.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Callable, Iterable, Sequence
from itertools import islice
from typing import Any, NamedTuple

import trio

from raftmft.core.commands import ConfigSet, FeatureRaise, Path, Refound
from raftmft.core.fs import downloads
from raftmft.core.fs.commands import DeferredOpen, OpenRead, ReadReport, RecordReads
from raftmft.core.fs.ranges import Range
from raftmft.core.outcome import Rejection
from raftmft.core.values import OpenValue, VersionValue
from raftmft.errors import NoQuorum, RaftmftError
from raftmft.logs.lines import fields
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.batches import Batcher
from raftmft.node.runtime.epoch import OPERATION_LIMIT_S, Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.workers.responder import Responder
from raftmft.store.open_journal import SYNC_LIMIT_S, JournalWriter
from raftmft.wakeups import beat
from raftmft.wire.worker.reads import ReadEnded
from raftmft.wire.worker.reports import encode_open

log = logging.getLogger(__name__)

READ_END_DELAY_S = 0.4
"""Shorter than RECORD_DELAY_S, so that the opens of small files share an entry with their ends."""
READ_ENDS_AT_ONCE = 500
READ_ENDS_WAITING = 50_000
RECORD_DELAY_S = 0.5
"""Deferred opens must be in the log within one second. The other half of it is for the commit."""
RECORDS_AT_ONCE = 500
RECORD_BYTES_AT_ONCE = 256 << 10
"""Keeps a batch, with READ_ENDS_AT_ONCE ends, below the maximum size of a command (wire/commands.py)."""
MAX_WAITING = 10_000
LOOK_EVERY_S = 5.0
REPORT_EVERY_S = 60.0
"""How often a node without opens reports the index from which it reads. Deletion of old content waits for that."""
AGAIN_S = 0.25
OPTION_CHANGES = (ConfigSet, FeatureRaise, Refound)
"""The commands that can change how opens are answered."""
_FIXED_BYTES = 150


class Open(NamedTuple):
    """An open that was answered but is not recorded yet. If it is journaled, it ends at `position` in `journal`."""

    number: int
    record: DeferredOpen
    journal: str
    position: int
    due_s: float

    @property
    def session(self) -> int:
        """The session that has opened the file."""
        return self.record[0]

    @property
    def at(self) -> int:
        """The Raft index of the state that was read."""
        return self.record[8]


def batch_length(opens: Iterable[DeferredOpen]) -> int:
    """Returns how many of the first opens fit in one command."""
    length = size = 0
    for _, user, address, _, _, path, _, digest, _, label, _ in islice(opens, RECORDS_AT_ONCE):
        size += _FIXED_BYTES + 4 * len(user + address + path + label) + len(digest)
        if length and size > RECORD_BYTES_AT_ONCE:
            break
        length += 1
    return length


class End(NamedTuple):
    """How a read ended; see ReadReport."""

    session: int
    open: int
    sent: int
    size: int
    ending: str
    ranges: tuple[Range, ...]

    @staticmethod
    def of(report: ReadEnded, number: int) -> End:
        """Returns the end that a worker has reported for the open with this ID. Raises ValueError if it is invalid."""
        ranges = report.ranges[: downloads.MAX_REPORTED_RANGES]
        counts = sum(ranges, (report.sent, report.size))
        if min(counts) < 0 or max(counts) >= 1 << 63:
            raise ValueError("a number of bytes is out of range")
        if report.ending not in downloads.ENDINGS:
            raise ValueError("unknown ending of a read")
        return End(report.session, number, report.sent, report.size, report.ending, ranges)


class Reads:
    """The open reads of this node. `run` must be running to record them."""

    def __init__(
        self,
        state: ReplicatedState,
        epoch: Epoch,
        member: str,
        *,
        record_delay_s: float = RECORD_DELAY_S,
        sync_limit_s: float = SYNC_LIMIT_S,
    ) -> None:
        self._state = state
        self._epoch = epoch
        self._member = member
        self.record_delay_s = record_delay_s
        self.sync_limit_s = sync_limit_s
        self._waiting: list[Open] = []
        self._last_number = 0
        self._recording = trio.Lock()
        self._wake = trio.Event()
        self._journaled = trio.Event()
        self._ends: Batcher[End] = Batcher(
            self._commit_ends, delay_s=READ_END_DELAY_S, most_at_once=READ_ENDS_AT_ONCE, most_waiting=READ_ENDS_WAITING
        )
        self.uncollected_from: Callable[[], list[int]] = list
        """Returns, for each worker that answers opens, the oldest state that its uncollected ones can have read."""
        self.on_recorded: Callable[[dict[str, int]], None] = lambda positions: None
        """Called after each batch, with the position that it has reached in each journal."""
        self.must_commit = False
        """Whether all opens are strict for now, so that they can be refused (node/runtime/space_gate.py)."""
        self.journal: JournalWriter | None = None
        """The journal for the opens that the node answers."""

    @property
    def is_full(self) -> bool:
        """Whether so many opens wait to be recorded that further ones must be strict."""
        return len(self._waiting) >= MAX_WAITING

    async def run(self) -> None:
        """Records opens and their ends, until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._ends.run)
            nursery.start_soon(self._run_records)
            nursery.start_soon(self._expire_syncs)
            nursery.start_soon(self._report_position)

    def open(
        self,
        session: int,
        path: Path,
        reply: Responder[Any],
        opened: Callable[[OpenValue], object],
        rejected: Callable[[Rejected], object],
    ) -> None:
        """Opens a file and calls the step `opened` with the result of OpenRead, or the step `rejected`.

        Unless opens are strict, the open is committed later. If the request is abandoned, the open may still be
        recorded although nothing was read.
        """
        machine = self._state.machine

        def commit() -> None:
            reply.after_commit(self._epoch, OpenRead(session, path), opened, rejected=rejected)

        def read() -> None:  # no await may separate reading the state from queueing the open
            if not machine.options.opens_are_deferred:  # check again in the state that is read (core/fs/opens.py)
                return commit()
            found = machine.opens.look(session, path)
            if isinstance(found, Rejection):
                rejected(Rejected(found.code, found.text))
                return
            value = found[0]
            record = machine.opens.deferred(*found, self._state.applied, now_ms())
            if not machine.options.opens_are_journaled:
                opened({"open": self.answered(record), **value})
            elif not self._open_journaled(record, value, reply, opened):
                commit()

        if machine.options.opens_are_deferred and not self.is_full and not self.must_commit:
            reply.after_barrier(self._epoch, read)
        else:
            commit()

    def answered(self, record: DeferredOpen, journal: str = "", position: int = 0) -> int:
        """Queues an open for recording, and returns its ID. The opens of a journal must be queued in its order."""
        if not self._waiting:
            self._last_number = max(self._last_number, self._state.machine.opens.recorded(self._member))
        self._last_number += 1
        due_s = trio.current_time() + self.record_delay_s
        self._waiting.append(Open(self._last_number, record, journal, position, due_s))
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
            log.warning(
                "%d opens could not be recorded yet: %s",
                len(self._waiting),
                error,
                extra=fields(count=len(self._waiting)),
            )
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

    # --- deferred opens ------------------------------------------------------------------------------
    def _open_journaled(
        self,
        record: DeferredOpen,
        version: VersionValue,
        reply: Responder[Any],
        opened: Callable[[OpenValue], object],
    ) -> bool:
        """Calls the step `opened` once the record is durable. Returns False if the journal cannot take it."""
        journal = self.journal
        payload = encode_open(record)
        if journal is None or not (position := journal.end_of(payload)):
            return False
        value: OpenValue = {"open": self.answered(record, journal.name, position), **version}

        async def commit() -> OpenValue:
            try:
                with trio.move_on_after(OPERATION_LIMIT_S - 2 * self.sync_limit_s):
                    await self.record()
                    return value
                raise NoQuorum("no quorum: the download could not be recorded")
            except RaftmftError:
                self.ended(End(record[0], value["open"], 0, value["size"], downloads.FAILED, ()))
                raise

        def written(is_synced: bool) -> None:
            if is_synced:
                reply.resume(lambda: opened(value))
            else:
                reply.in_task(commit, then=opened)

        journal.append(payload, written)
        self._journaled.set()
        return True

    async def _expire_syncs(self) -> None:
        while True:
            await self._journaled.wait()
            await trio.sleep(self.sync_limit_s)
            if self.journal is None or not self.journal.expire():
                self._journaled = trio.Event()

    async def _record_some(self, ends: Sequence[End] = ()) -> bool:
        """Records the oldest batch, which may be empty. Only one task may call this at a time.

        Returns whether it has also recorded `ends`, which is possible if no open is left behind.
        """
        length = batch_length(one.record for one in self._waiting)
        taken = self._waiting[:length]
        left = self._waiting[length:]
        oldest = min([self._state.applied, *self.uncollected_from(), *[one.at for one in left]])
        positions = {one.journal: one.position for one in taken if one.position}
        await self._epoch.value(
            RecordReads(
                self._member,
                tuple([one[:2] for one in taken]),
                oldest,
                tuple(positions.items()),
                tuple([end[:] for end in ends if not left]),
            )
        )
        del self._waiting[:length]  # new opens were only appended
        if self.journal is not None:
            self.journal.recorded = positions.get(self.journal.name, self.journal.recorded)
        self.on_recorded(positions)
        return not left

    async def _run_records(self) -> None:
        while True:
            due_s = self._waiting[0].due_s if self._waiting else math.inf
            if len(self._waiting) < RECORDS_AT_ONCE and trio.current_time() < due_s:
                self._wake = trio.Event()
                with trio.move_on_at(due_s):
                    await self._wake.wait()
                continue
            try:
                await self.record()
            except RaftmftError as error:
                log.warning(
                    "%d opens could not be recorded yet: %s",
                    len(self._waiting),
                    error,
                    extra=fields(count=len(self._waiting)),
                )
                await trio.sleep(AGAIN_S)

    async def _report_position(self) -> None:
        """Periodically records the index from which this member reads, or that it has stopped deferring opens."""
        reported_at = trio.current_time()
        while True:
            await beat(LOOK_EVERY_S)
            opens = self._state.machine.opens
            is_deferred = self._state.machine.options.opens_are_deferred
            if not opens.reads_from(self._member):
                continue
            if is_deferred and (self._waiting or trio.current_time() - reported_at < REPORT_EVERY_S):
                continue
            try:
                async with self._recording:
                    await self._record_some()
                reported_at = trio.current_time()
            except RaftmftError as error:
                log.debug("could not record this node's read position; will retry: %s", error)

    async def _commit_ends(self, ends: list[End]) -> None:
        last = self._last_number
        async with self._recording:  # an end that precedes its open would be ignored
            while self._waiting and self._waiting[0].number <= last:
                if await self._record_some(ends):
                    return
        await self._epoch.execute(ReadReport(tuple(end[:] for end in ends)))
