"""Answers lookups, listings and opens from the node's state file while the node has a read lease.

`LocalReads` wraps the link, so the file layer does not know who answers. The node answers whenever the worker cannot
be sure: without a lease, while an unapplied entry could change the answer, and after any error.

An open is answered here only if opens are deferred. It is written to the report pipe before it is returned, with no
await since the state was read. The node therefore learns of it even if this process is killed, and the reply to
`ConfirmReports` proves that the pipe has all earlier opens.

A journaled open is appended to this worker's journal at the same moment, so both have the same order. It is returned
once it is synced there. If the sync fails or is late, it is returned once the node has committed it.
"""

from __future__ import annotations

import asyncio
import logging
import os
import time
from contextlib import suppress
from select import PIPE_BUF
from typing import TYPE_CHECKING, Any, NamedTuple, cast

from raftmft.core.fs import downloads
from raftmft.core.outcome import Rejection
from raftmft.files.board import BoardReader
from raftmft.files.errors import Refused
from raftmft.files.node_link import NodeLink
from raftmft.store.open_journal import SYNC_LIMIT_S, JournalWriter
from raftmft.store.shared_places import SharedPlaces
from raftmft.wire import link as wire
from raftmft.wire.worker.board import BoardRecord
from raftmft.wire.worker.chunks import BadChunk, LocateChunks, Place
from raftmft.wire.worker.handover import JournalFile, ReportPipe
from raftmft.wire.worker.logins import EndSession
from raftmft.wire.worker.message import Notification, WorkerRequest
from raftmft.wire.worker.names import ListDirectory, SetAttrs, Stat
from raftmft.wire.worker.reads import Opened, OpenFile, ReadEnded
from raftmft.wire.worker.reports import (
    FIRST_LOCAL_OPEN,
    CollectReports,
    ConfirmReports,
    OpenedLocally,
    RecordedId,
    encode_open,
)
from raftmft.wire.worker.uploads import CopyData, PrepareUpload
from raftmft.wire.worker.whole_files import EndArchive

if TYPE_CHECKING:
    from raftmft.worker.state_reader import LocalOpen, StateReader

log = logging.getLogger(__name__)

SLICE_S = 0.005
"""After answering for this long, the worker lets other tasks run, so that a long listing does not stall them."""
CLOSE_UNUSED_S = 30.0
"""How often an unused connection to the state is closed, which frees its cache and a file that was replaced."""
_ANSWERABLE = frozenset({Stat, ListDirectory, OpenFile, PrepareUpload})
_AFTER_REPORTS = frozenset({OpenFile, SetAttrs, EndArchive, EndSession})
"""The requests that refer to earlier opens, or whose records must follow theirs."""


class _Unsynced(NamedTuple):
    """A journaled open that must not be returned yet."""

    session: int
    opened: Opened
    is_synced: asyncio.Future[bool]


class LocalReads:
    """A NodeLink that sends only what the worker cannot answer itself."""

    def __init__(self, link: NodeLink, board: BoardReader, state_path: str) -> None:
        self._link = link
        self._board = board
        self._state_path = state_path
        self._answerable = _ANSWERABLE
        self._reader: StateReader | None = None
        self._is_used = False
        self._busy_s = 0.0
        self._places: SharedPlaces | None = None
        self._report_pipe = -1
        self.may_open = False
        """Whether the node accepts further local opens."""
        self._next_open = FIRST_LOCAL_OPEN
        self._has_uncollected = False
        self._journal: JournalWriter | None = None
        self._sync_timer: asyncio.TimerHandle | None = None

    def confirm(self, request: ConfirmReports) -> None:
        """Takes note of what the node has committed, and of whether it accepts further opens."""
        self.may_open = request.may_open
        if self._journal is not None:
            self._journal.recorded = request.recorded

    def take_file(self, kind: ReportPipe | JournalFile, fd: int) -> None:
        """Takes a descriptor that the node has passed. Only journaled opens need the journal."""
        if isinstance(kind, JournalFile):
            with suppress(OSError):  # without a free descriptor, the node answers these opens
                journal = self._journal = JournalWriter(kind.name, fd)
                asyncio.get_running_loop().add_reader(journal.ready_fd, journal.deliver)
        else:
            self._report_pipe = fd

    def use_places(self, places: SharedPlaces) -> None:
        """Takes the shared cache of chunk locations, which local opens need."""
        self._places = places

    async def request[Reply](
        self, message: WorkerRequest[Reply], operation_id: str = "", order: wire.Order | None = None
    ) -> Reply:
        """Returns the reply, normally without suspending the caller if it is computed here. Raises like the link."""
        if order is not None:
            if type(message) in _AFTER_REPORTS and self._has_uncollected:
                self._ask_to_collect()
            return await self._link.request(message, operation_id, order)
        if self._busy_s > SLICE_S:
            self._busy_s = 0.0
            await asyncio.sleep(0)
        if type(message) in self._answerable and (record := self._board.look()) is not None:
            began_s = time.monotonic()
            reply = self._answer(message, record, operation_id, began_s)
            self._busy_s += time.monotonic() - began_s
            if isinstance(reply, Rejection):
                raise Refused(reply.code, reply.text)
            if type(reply) is _Unsynced:
                reply = await self._when_durable(*reply)
            if reply is not None:
                return cast(Reply, reply)
        if self._report_pipe < 0:
            return await self._link.request(message, operation_id)
        return await self._request_after_reports(message, operation_id)

    def notify(self, message: Notification) -> None:
        """Sends a notification. The end of a local open follows that open through the pipe."""
        if type(message) is ReadEnded:
            if message.open >= FIRST_LOCAL_OPEN:
                if not self._report(message):
                    self._link.notify(CollectReports(message))
                return
            if self._has_uncollected:  # a session's download events follow the order of the ends
                self._ask_to_collect()
        elif type(message) is BadChunk and self._places is not None:
            self._places.discard(message.id)
        self._link.notify(message)

    async def _request_after_reports[Reply](self, message: WorkerRequest[Reply], operation_id: str) -> Reply:
        request: WorkerRequest[Any] = message
        if type(request) is CopyData and request.open >= FIRST_LOCAL_OPEN:
            request.open = await self._link.request(RecordedId(request.session, request.open))
        elif type(request) in _AFTER_REPORTS and self._has_uncollected:
            self._ask_to_collect()
        reply = await self._link.request(message, operation_id)
        if isinstance(reply, Opened):
            self._keep_places(reply.content.id_list(), reply.places)
        elif type(request) is LocateChunks:
            self._keep_places(request.ids, cast(list[Place | None], reply))
        return reply

    def _keep_places(self, ids: list[bytes], places: list[Place | None]) -> None:
        for chunk_id, place in zip(ids, places, strict=False):
            if place is not None and self._places is not None:
                self._places.put(chunk_id, *place)

    def _ask_to_collect(self) -> None:
        self._has_uncollected = False
        self._link.notify(CollectReports())

    def _answer(self, message: WorkerRequest[Any], record: BoardRecord, operation_id: str, began_s: float) -> object:
        """Returns the reply or its Rejection, or None if the node must answer."""
        reader = self._reader or self._open_reader()
        if reader is None:
            return None
        self._is_used = True
        if type(message) is OpenFile:
            return self._open(reader, message, record, operation_id, began_s)
        return reader.answer(message, record)

    def _open(
        self, reader: StateReader, request: OpenFile, record: BoardRecord, operation_id: str, began_s: float
    ) -> Opened | _Unsynced | None:
        # For a checksum, the node adds the digests that it has cached.
        if not self.may_open or self._places is None or request.checksum:
            return None
        found: LocalOpen | None = reader.answer(request, record)
        if found is None:
            return None
        opened = found.opened
        journal = self._journal
        *_, resolved, _, _, at, label, time_ms = found.record
        payload = encode_open(found.record) if time_ms else b""
        position = journal.end_of(payload) if payload and journal is not None else 0
        if payload and not position:
            return None
        opened.open, opened.places = self._next_open, list(map(self._places.get, opened.content.id_list()))
        if len(opened.places) > 1 and None in opened.places:
            return None  # the node locates all chunks in one reply
        if not self._report(
            OpenedLocally(
                request.session,
                opened.open,
                request.path,
                resolved,
                opened.file,
                opened.version,
                opened.content,
                opened.digest,
                at,
                operation_id,
                time.monotonic() - began_s,
                label,
                time_ms,
                position,
            )
        ):
            return None
        self._next_open += 1
        if not payload or journal is None:
            return opened
        loop = asyncio.get_running_loop()
        is_synced: asyncio.Future[bool] = loop.create_future()
        journal.append(payload, lambda result: None if is_synced.cancelled() else is_synced.set_result(result))
        if self._sync_timer is None:
            self._sync_timer = loop.call_later(SYNC_LIMIT_S, self._expire_syncs, journal)
        return _Unsynced(request.session, opened, is_synced)

    async def _when_durable(self, session: int, opened: Opened, is_synced: asyncio.Future[bool]) -> Opened:
        """Returns an open once its record is synced or committed. After an error or cancellation, the read is ended."""
        try:
            if not await is_synced:
                await self._link.request(RecordedId(session, opened.open))
        except BaseException:
            self.notify(ReadEnded(session, opened.open, 0, opened.content.size, downloads.FAILED, ()))
            raise
        return opened

    def _expire_syncs(self, journal: JournalWriter) -> None:
        self._sync_timer = None
        if journal.expire():
            self._sync_timer = asyncio.get_running_loop().call_later(SYNC_LIMIT_S, self._expire_syncs, journal)

    def _report(self, report: Notification) -> bool:
        """Writes a report to the pipe, completely or not at all. Returns whether it did."""
        frame = wire.notification(report)
        if len(frame) > PIPE_BUF:
            return False
        try:
            os.write(self._report_pipe, frame)
        except OSError:  # the pipe is full, or the node is gone
            return False
        self._has_uncollected = True
        return True

    def _open_reader(self) -> StateReader | None:
        # SQLite and the state machine's modules take several megabytes, which a worker without a lease never needs.
        try:
            from raftmft.worker.state_reader import StateReader
        except ImportError as error:  # another version has been installed since this worker started
            log.warning("this worker cannot answer reads itself until it is restarted: %s", error)
            self._answerable = frozenset()
            return None
        self._reader = StateReader(self._state_path, self._board)
        asyncio.get_running_loop().call_later(CLOSE_UNUSED_S, self._close_unused, self._reader)
        return self._reader

    def _close_unused(self, reader: StateReader) -> None:
        if self._is_used:
            self._is_used = False
            asyncio.get_running_loop().call_later(CLOSE_UNUSED_S, self._close_unused, reader)
        else:
            reader.close()
            self._reader = None
