"""Both ends of a data connection: one sends the requests of a single operation, and the other answers in any order."""

from __future__ import annotations

import asyncio
import logging
import os
import socket
import ssl
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.store.contentkeys import Buffer
from raftmft.transport.stream import FrameStream, reason_of
from raftmft.wire import data
from raftmft.wire.frames import NONSENSE, FrameError
from raftmft.wire.worker.members import Members

log = logging.getLogger(__name__)

MAX_PENDING = 1024
"""Limits the unanswered requests of a connection."""
DIAL_TIMEOUT_S = 3.0
MAX_REFUSAL_CHARS = 500
_NO_REQUEST = 0
"""The request number in the frames of the greeting."""
_TLS_OPENING = data.OPENING.pack(data.MAGIC, 0, b"")
"""The opening of a connection that is not a companion, and so has no process id and no ticket."""

TransportReply = tuple[Any, memoryview]
"""The value and the payload. The payload is not authenticated, so its receiver must verify its hash."""
OnProgress = Callable[[Any], None]


class ConnectionFailed(RaftmftError):
    """The connection ended before the reply arrived. The request may have been carried out."""


class NotConnected(ConnectionFailed):
    """No data connection to the member could be opened. Its node may still be reachable."""


class RequestRefused(RaftmftError):
    """The member's worker has answered with an error."""


class OutgoingConnection(FrameStream):
    """A connection that this worker opens to `member`. Requests may be made immediately."""

    def __init__(self, member: str, operation: str, view: Callable[[], Members], context: ssl.SSLContext) -> None:
        super().__init__()
        self.member = member
        self._view = view
        peer = view().peers[member]
        self.address = peer.host, peer.port
        self.limit_window(peer.window_bytes)
        self.is_direct = view().is_direct
        self.pending: dict[int, tuple[asyncio.Future[TransportReply], OnProgress | None]] = {}
        self.dial_failed_at = float("-inf")
        self._number = 0
        self._companion_opening = b""
        """Empty until the other worker has answered the greeting."""
        self._pairing: asyncio.Task[None] | None = None
        self._dialing = self._loop.create_task(self._dial(context))
        self._deadline = self._loop.call_later(DIAL_TIMEOUT_S, self.close, f"no answer in {DIAL_TIMEOUT_S:g} s")
        self.send(data.HELLO, _NO_REQUEST, (view().cluster_id, operation))

    def request(
        self, args: object, payload: Buffer, is_encrypted: bool, on_progress: OnProgress | None
    ) -> asyncio.Future[TransportReply]:
        """See Peers.request. The connection must not be closed."""
        answer: asyncio.Future[TransportReply] = self._loop.create_future()
        if not self.pending:
            self.silent_checks = 0
        elif len(self.pending) >= MAX_PENDING:
            return fail(answer, ConnectionFailed(f"{self.member} has {MAX_PENDING} unanswered requests"))
        self._number += 1
        self.pending[self._number] = (answer, on_progress)
        if self.is_direct and self._pairing is None:
            self._begin_pairing()
        self.send(data.REQUEST, self._number, args, payload, is_encrypted)
        return answer

    async def _dial(self, context: ssl.SSLContext) -> None:
        try:
            self.start(await _connect(self.address, _TLS_OPENING), context)
        except (OSError, UnicodeError) as error:
            self.close(reason_of(error))

    def _begin_pairing(self) -> None:
        if self.is_direct and self._companion_opening:
            self._pairing = self._loop.create_task(self._pair())

    async def _pair(self) -> None:
        try:
            self._companion = await _connect(self.address, self._companion_opening)
            self.limit_window(self._window_bytes)
        except OSError as error:
            log.warning(
                "cannot open a direct connection to %s, so chunks use TLS: %s",
                self.member,
                reason_of(error),
                extra=fields(member=self.member),
            )

    def _authenticated(self) -> None:
        if self._view().directory.get(self.fingerprint) != self.member:
            raise FrameError("its certificate is not listed for that member")

    def _is_withdrawn(self, number: int) -> bool:
        if number in self.pending:
            answer, _ = self.pending[number]
            if answer.cancelled():
                del self.pending[number]
                return True
        return False

    def _received(self, kind: int, flags: int, number: int, value: object, payload: memoryview) -> None:
        if number not in self.pending:
            return self._negotiated(kind, value)
        answer, on_progress = self.pending[number] if kind == data.PROGRESS else self.pending.pop(number)
        if answer.done():
            return
        if kind == data.REPLY:
            answer.set_result((value, payload))
        elif kind == data.PROGRESS:
            if on_progress is not None:
                on_progress(value)
        else:
            fail(answer, RequestRefused(str(value)[:MAX_REFUSAL_CHARS]))

    def _negotiated(self, kind: int, value: object) -> None:
        match kind, value:
            case data.WELCOME, [int(process), bytes(ticket), *_] if (
                0 < process < 1 << 32 and not self._companion_opening
            ):
                self._deadline.cancel()
                self._companion_opening = data.OPENING.pack(data.MAGIC, process, ticket)
                self._begin_pairing()
            case data.PAIRED, _ if self._companion is not None:
                self._is_paired = True
            case _:
                raise FrameError("it sent an unexpected frame")

    def _closed(self, reason: str) -> None:
        for waiting in (self._deadline, self._dialing, self._pairing):
            if waiting is not None:
                waiting.cancel()
        error = ConnectionFailed
        if not self._companion_opening:
            error = NotConnected
            self.dial_failed_at = self._loop.time()
        text = f"the data connection to {self.member} failed: {reason}"
        if self.pending:
            log.info("%s", text, extra=fields(member=self.member, reason=reason))
        for answer, _ in self.pending.values():
            if not answer.done():
                fail(answer, error(text))
        self.pending.clear()


@dataclass(slots=True)
class RegisteredOperation:
    """The handler of an operation, and the memory that its unanswered requests may use and do use in this worker."""

    handler: Callable[[Incoming], None]
    max_bytes: int
    used_bytes: int = 0


@dataclass(slots=True, eq=False)
class Incoming:
    """A request from `member`. Call `reply` or `refuse` on the event loop, even if the connection has been lost.

    The payload is not authenticated, so the handler must verify its hash.
    """

    member: str
    args: Any
    payload: memoryview
    is_encrypted: bool
    _connection: ServerConnection
    _number: int
    _reserved_bytes: int = 0
    _is_answered: bool = False

    def reserve(self, size: int) -> None:
        """Counts memory toward the operation's limit until the request is answered. The payload is already counted."""
        self._reserved_bytes += size
        self._connection.count_bytes(size)

    def progress(self, value: object) -> None:
        """Sends an intermediate result."""
        if not self._is_answered:
            self._connection.send(data.PROGRESS, self._number, value)

    def reply(self, value: object, payload: Buffer = b"", is_encrypted: bool = False) -> None:
        """Sends the result. The arguments are like those of Peers.request. Only the first answer counts."""
        self._answer(data.REPLY, value, payload, is_encrypted)

    def refuse(self, text: str) -> None:
        """Makes the request fail with RequestRefused."""
        self._answer(data.REFUSAL, text[:MAX_REFUSAL_CHARS], payload=b"", is_encrypted=False)

    def _answer(self, kind: int, value: object, payload: Buffer, is_encrypted: bool) -> None:
        if not self._is_answered:
            self._is_answered = True
            self._connection.unanswered -= 1
            self._connection.send(kind, self._number, value, payload, is_encrypted)
            if self._reserved_bytes:
                self._connection.count_bytes(-self._reserved_bytes)


class ServerConnection(FrameStream):
    """A connection that another member's worker has opened. `on_closed` is called with it and the reason."""

    def __init__(
        self,
        address: str,
        operations: Mapping[str, RegisteredOperation],
        view: Callable[[], Members],
        on_closed: Callable[[ServerConnection, str], None],
    ) -> None:
        super().__init__()
        self.address = address
        self._operations = operations
        self._view = view
        self._on_closed = on_closed
        self.is_direct = view().is_direct
        self.member = ""
        self.ticket = os.urandom(data.TICKET_BYTES)
        self.operation: RegisteredOperation | None = None
        self.unanswered = 0
        self._used_bytes = 0
        self._deadline = self._loop.call_later(DIAL_TIMEOUT_S, self.close, "it did not identify itself in time")

    def pair(self, companion: socket.socket) -> None:
        """Takes over the socket that has presented this connection's ticket, which is valid only once."""
        if self._is_paired:
            companion.close()
            return
        self._companion = companion
        self._is_paired = True
        self.send(data.PAIRED, _NO_REQUEST, None)

    def count_bytes(self, change: int) -> None:
        """Records a change in the memory that unanswered requests use."""
        assert self.operation is not None
        self._used_bytes += change
        self.operation.used_bytes += change
        if change < 0:
            self._resume()

    def _must_pause(self) -> bool:
        # A connection that uses no memory may always continue, so that others cannot starve it.
        operation = self.operation
        return self._blocked is not None or (
            self._used_bytes > 0 and operation is not None and operation.used_bytes >= operation.max_bytes
        )

    def _authenticated(self) -> None:
        self.member = self._view().directory.get(self.fingerprint, "")
        if not self.member:
            raise FrameError(f"its certificate ({self.fingerprint[:16]}...) is not listed")

    def _received(self, kind: int, flags: int, number: int, value: object, payload: memoryview) -> None:
        if self.operation is None:
            return self._greet(kind, value)
        if kind != data.REQUEST or self.unanswered >= MAX_PENDING:
            raise FrameError("it sent an unexpected frame")
        self.unanswered += 1
        request = Incoming(self.member, value, payload, bool(flags & data.ENCRYPTED), self, number)
        if payload:
            request.reserve(len(payload))
        try:
            self.operation.handler(request)
        except RaftmftError as error:
            request.refuse(str(error))
        except NONSENSE as error:
            request.refuse(f"the request is malformed ({type(error).__name__})")

    def _greet(self, kind: int, value: object) -> None:
        match kind, value:
            case data.HELLO, [cluster, str(name), *_] if (
                cluster == self._view().cluster_id and name in self._operations
            ):
                self._deadline.cancel()
                self.operation = self._operations[name]
                self.send(data.WELCOME, _NO_REQUEST, (os.getpid(), self.ticket))
            case _:
                raise FrameError("it belongs to another cluster, or asked for an unknown operation")

    def _closed(self, reason: str) -> None:
        self._deadline.cancel()
        self._on_closed(self, reason)


def fail(answer: asyncio.Future[TransportReply], error: RaftmftError) -> asyncio.Future[TransportReply]:
    """Makes the future fail and returns it. Nothing is logged if nobody waits for it."""
    answer.set_exception(error)
    answer.exception()  # marks it as retrieved
    return answer


def configure(connection: socket.socket) -> None:
    """Sets the options of a data connection's socket."""
    connection.setblocking(False)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)


async def _connect(address: tuple[str, int], opening: bytes) -> socket.socket:
    """Connects to a peer port and sends the opening. Raises OSError. Cancellation leaves no connection open."""
    loop = asyncio.get_running_loop()
    candidates = await loop.getaddrinfo(*address, type=socket.SOCK_STREAM)
    failure = OSError("the name has no address")
    for family, kind, _, _, target in candidates:
        connection = None
        try:
            connection = socket.socket(family, kind)
            configure(connection)
            async with asyncio.timeout(DIAL_TIMEOUT_S / len(candidates)):
                await loop.sock_connect(connection, target)
            connection.sendall(opening)  # it fits into the buffer of a new socket
            opened = connection
            connection = None  # so that it is not closed below
            return opened
        except OSError as error:
            failure = error
        finally:
            if connection is not None:
                connection.close()
    raise failure
