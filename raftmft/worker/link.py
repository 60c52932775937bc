"""The worker's end of the link to its node (wire/link.py). Both sides send requests and notifications.

At most MAX_REQUESTS of the worker's requests are in progress, and further ones wait. If a caller is cancelled, the
reply to its request is dropped and the outcome is unknown. When the link is lost, all current and later requests fail
with LinkLost, and the worker exits.
"""

from __future__ import annotations

import asyncio
import logging
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from typing import TypeVar, cast

from raftmft import traces
from raftmft.errors import NoQuorum, OutcomeUnknown, RaftmftError
from raftmft.files.errors import Refused
from raftmft.logs.lines import fields
from raftmft.wire import frames
from raftmft.wire import link as wire
from raftmft.wire.worker.message import Message, Notification, Request, UnknownOperation

log = logging.getLogger(__name__)

MAX_REQUESTS = 384
"""Lower than the node's limit on requests in progress, so that notifications never wait behind requests."""
MAX_SERVED = 64
"""Limits the node's concurrent requests. More than this indicates a bug in the node."""

Handler = Callable[[Message], Awaitable[object]]
_Reply = TypeVar("_Reply")


class LinkLost(OutcomeUnknown):
    """The link to the node is lost, and the worker is exiting."""


class Link(asyncio.Protocol):
    """The link. Pass it to `loop.create_connection(lambda: link, sock=...)`. `on_lost` is called once when it ends."""

    def __init__(self, handler: Handler, on_lost: Callable[[], None]) -> None:
        self._handler, self._on_lost = handler, on_lost
        self._transport: asyncio.WriteTransport | None = None
        self._reader = frames.FrameReader()
        self._next_id = 0
        self._waiting: dict[int, asyncio.Future[wire.Success]] = {}
        self._unsent: OrderedDict[int, bytes] = OrderedDict()
        """The frames of those waiting requests that cannot be sent yet, oldest first. There is one for each caller."""
        self._writable: asyncio.WriteTransport | None = None
        """The transport, while the node is reading."""
        self._served: set[asyncio.Task[None]] = set()
        self._is_lost = False
        self.on_notification: Callable[[Message], None] = lambda message: None
        """Called with each notification from the node, before any later message is handled."""

    async def request(self, message: Request[_Reply], operation_id: str = "") -> _Reply:
        """Sends a request and returns the node's reply.

        Raises Refused, NoQuorum (the request certainly had no effect), OutcomeUnknown or RaftmftError as the node
        reports, and LinkLost if the node is gone.
        """
        if self._is_lost:
            raise LinkLost("this node is shutting down: outcome unknown")
        number = self._next_id = self._next_id + 1
        frame = wire.request(number, message, operation_id, None if traces.tracer is None else traces.carried({}))
        answer: asyncio.Future[wire.Success] = asyncio.get_running_loop().create_future()
        self._waiting[number] = answer
        try:
            if self._writable is not None and not self._unsent and len(self._waiting) <= MAX_REQUESTS:
                self._writable.write(frame)
            else:
                self._unsent[number] = frame
            return (await answer).value(message)
        finally:
            del self._waiting[number]
            if self._unsent:
                self._unsent.pop(number, None)
                self._send_unsent()

    def _send_unsent(self) -> None:
        while self._unsent and self._writable is not None and len(self._waiting) - len(self._unsent) < MAX_REQUESTS:
            number, frame = self._unsent.popitem(last=False)
            if not self._waiting[number].cancelled():
                self._writable.write(frame)

    def notify(self, message: Notification) -> None:
        """Sends a notification, which is lost if the node is gone.

        Notifications need no flow control, because their number is limited by the requests that precede them.
        """
        if self._transport is not None and not self._is_lost:
            self._transport.write(wire.notification(message))

    # --- asyncio.Protocol ------------------------------------------------------------------------
    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Called when the link is established."""
        self._transport = cast(asyncio.WriteTransport, transport)  # uvloop's transports do not inherit from it
        self.resume_writing()

    def pause_writing(self) -> None:
        """Makes new requests wait while the node is not reading."""
        self._writable = None

    def resume_writing(self) -> None:
        """Lets requests continue when the node is reading again."""
        self._writable = None if self._is_lost else self._transport
        self._send_unsent()

    def data_received(self, data: bytes) -> None:
        """Delivers replies and serves the node's requests. Invalid data ends the link."""
        try:
            for value in self._reader.feed(data):
                self._take(wire.parse(value))
        except (frames.FrameError, UnknownOperation) as error:
            log.error("received invalid data from the node (%s); this worker is exiting", error)
            self.connection_lost(None)

    def eof_received(self) -> bool:
        """Closes the link, because the node is gone."""
        return False

    def connection_lost(self, error: Exception | None) -> None:
        """Fails all waiting requests and calls `on_lost`. Later calls do nothing."""
        if self._is_lost:
            return
        self._is_lost = True
        self._writable = None
        for answer in self._waiting.values():
            if not answer.done():
                answer.set_exception(LinkLost("this node went down: outcome unknown"))
                answer.exception()  # marks it as retrieved, because the caller may have been cancelled
        self._on_lost()

    # --- incoming messages -----------------------------------------------------------------------
    def _take(self, arrived: wire.Call | wire.Success | wire.Failure) -> None:
        if not isinstance(arrived, wire.Call):
            answer = self._waiting.get(arrived.id)
            if answer is not None and not answer.done():
                if isinstance(arrived, wire.Success):
                    answer.set_result(arrived)
                else:
                    answer.set_exception(_error_of(arrived))
        elif arrived.id is not None:
            if len(self._served) >= MAX_SERVED:
                raise frames.FrameError("too many concurrent requests from the node")
            task = asyncio.get_running_loop().create_task(self._serve(arrived.id, arrived))
            self._served.add(task)
            task.add_done_callback(self._served.discard)
        else:
            self.on_notification(arrived.message())

    async def _serve(self, number: int, call: wire.Call) -> None:
        message = None
        try:
            message = call.message()
            reply = wire.success(number, message, await self._handler(message))
        except RaftmftError as error:
            reply = wire.failure(number, wire.FAILED, str(error))
        except frames.NONSENSE as error:
            log.exception("the node's request %s failed", call.name, extra=fields(
                request=call.name, session=getattr(message, "session", None), upload=getattr(message, "upload", None)))
            reply = wire.failure(number, wire.FAILED, f"{call.name} failed inside the worker ({type(error).__name__})")
        if self._transport is not None and not self._is_lost:
            self._transport.write(reply)


def _error_of(reply: wire.Failure) -> RaftmftError:
    if reply.status == wire.REJECTED:
        return Refused(reply.code, reply.text)
    kind = {wire.NO_QUORUM: NoQuorum, wire.UNKNOWN: OutcomeUnknown}.get(reply.status, RaftmftError)
    return kind(reply.text)
