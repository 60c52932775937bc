"""Runs the requests of a channel that overlap (files/overlap.py), and releases their replies in the client's order."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from raftmft.files.errors import FILE_ERRORS
from raftmft.files.overlap import Access, AccessKind, Turn
from raftmft.protocols.ssh.sftp import packets as p
from raftmft.protocols.ssh.sftp.held_replies import outcome_of
from raftmft.protocols.ssh.sftp.operations import Buffers, DataReply, Operations, StoredWrite

MAX_PENDING = 256
MAX_PENDING_BYTES = 2 << 20
"""Limits the requests in progress, and the replies that wait behind them."""


@dataclass(slots=True)
class _Pending:
    size: int
    reply: Buffers | None = None
    task: asyncio.Task[None] | None = None


class Pipeline:
    """The overlapping requests of one channel.

    `attempt` returns a reply that needs no waiting, and `serve` any other. Neither raises. `progressed` is called
    whenever a request has ended, with the replies that are now due.
    """

    def __init__(
        self,
        operations: Operations,
        attempt: Callable[[p.Request], Buffers | StoredWrite | None],
        serve: Callable[[p.Request], Awaitable[Buffers | DataReply | StoredWrite]],
        progressed: Callable[[Buffers], None],
    ) -> None:
        self._operations = operations
        self._attempt = attempt
        self._serve = serve
        self._progressed = progressed
        self.pending: deque[_Pending] = deque()
        """The requests without a released reply. The first one is in progress."""
        self._bytes = 0
        self.expects_more = False
        """Whether the latest request was one of several, so that the next one should not block the channel either."""

    def begin(self, request: p.Request, size: int) -> bool:
        """Starts a request that has to wait, while none is pending. Returns False if it must run alone."""
        access = self._operations.access(request)
        if access is None or not access.may_wait:
            return False
        self.expects_more = False
        self._start(request, size, access)
        return True

    def add(self, request: p.Request, size: int) -> bool:
        """Serves or starts a request behind the pending ones. Returns False if some of those must end first."""
        if len(self.pending) >= MAX_PENDING or self._bytes >= MAX_PENDING_BYTES:
            return False
        access = self._operations.access(request)
        overlap = self._operations.overlap
        if access is None or not overlap.allows(access):
            return False
        reply = None if overlap.is_busy(access.path) else self._attempt(request)
        if isinstance(reply, list):
            data = b"".join(reply)  # a view would keep a whole chunk in memory
            self.pending.append(_Pending(len(data), [data]))
            self._bytes += len(data)
        elif reply is not None or (access.may_wait and overlap.has_capacity(access.path)):
            self._start(request, size, access, reply)
        else:
            return False
        self.expects_more = True
        return True

    def expired_turn(self) -> Turn:
        """Returns a turn for a request that runs alone, and fails if it needs the cluster."""
        turn = self._operations.overlap.add(Access(AccessKind.OTHER, ()))
        turn.is_expired = True
        return turn

    async def wait(self) -> None:
        """Waits until no request is pending."""
        await asyncio.gather(*[pending.task for pending in self.pending if pending.task is not None])

    def _start(self, request: p.Request, size: int, access: Access, stored: StoredWrite | None = None) -> None:
        pending = _Pending(size)
        self.pending.append(pending)
        self._bytes += size
        pending.task = asyncio.create_task(self._run(request, self._operations.overlap.add(access), pending, stored))

    async def _run(self, request: p.Request, turn: Turn, pending: _Pending, stored: StoredWrite | None) -> None:
        try:
            async with turn:
                reply = stored or self._attempt(request) or await self._serve(request)
                assert not isinstance(reply, DataReply)
                pending.reply = await outcome_of(reply) if isinstance(reply, StoredWrite) else reply
        except FILE_ERRORS:  # the connection was lost before its turn
            pending.reply = []
        due: Buffers = []
        while self.pending and (first := self.pending[0].reply) is not None:
            due += first
            self._bytes -= self.pending.popleft().size
        self._progressed(due)
