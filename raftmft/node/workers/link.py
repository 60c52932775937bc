"""The node's end of the link to one worker: requests in both directions over a local stream socket (wire/link.py).

At most MAX_REQUESTS of the worker's requests are in progress. Beyond that, the link is not read, which slows the worker
down. A frame is written to the socket immediately, and a background task sends any remainder. The worker's own limit on
requests and STALL_LIMIT_S bound the size of that remainder.
"""

from __future__ import annotations

import logging
import socket
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import TypeVar

import trio

from raftmft.errors import NoQuorum, OutcomeUnknown, RaftmftError
from raftmft.logs.lines import fields
from raftmft.node.errors import Rejected
from raftmft.wire import frames
from raftmft.wire import link as wire
from raftmft.wire.worker.message import Message, Notification, Request

log = logging.getLogger(__name__)

MAX_REQUESTS = 512
READ_BYTES = 64 << 10
STALL_LIMIT_S = 10.0
"""The link is closed if the worker reads nothing for this long while data is waiting."""
MAX_FRAME_BYTES = (1 << 20) + (64 << 10)
"""The largest message from a worker is a chunk that does not fit on the local disk. The limit is tight because a
decoded frame can use 70 times its size.
"""

Handler = Callable[[Message, wire.Call], Awaitable[object]]
"""Returns the reply to a message. The call in which it arrived has its operation id and trace context."""
_Reply = TypeVar("_Reply")


class Link:
    """The link to one worker. `run` serves the worker's requests, and `request` and `notify` send to it."""

    def __init__(self, sock: socket.socket) -> None:
        sock.setblocking(False)
        self._sock = sock
        self._unsent, self._has_unsent = bytearray(), trio.Event()
        self._next_id = 0
        self._replies: dict[int, wire.Success | wire.Failure] = {}
        self._arrived: dict[int, trio.Event] = {}
        self._gone = False

    async def run(self, handler: Handler) -> None:
        """Serves requests until the link ends or the call is cancelled, and then cancels those in progress."""
        reader = frames.FrameReader(MAX_FRAME_BYTES)
        slots = trio.Semaphore(MAX_REQUESTS)
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._write_rest)
                while data := await self._receive():
                    for number, frame in enumerate(reader.feed(data)):
                        if number:  # trio runs tasks that were started in the same iteration in any order
                            await trio.lowlevel.checkpoint()
                        await self._take(wire.parse(frame), handler, nursery, slots)
                nursery.cancel_scope.cancel()
        except* (trio.BrokenResourceError, trio.ClosedResourceError):
            pass  # the worker died with data in transit; treat it as EOF
        except* frames.FrameError as group:
            log.error("stopping a worker that sent invalid data: %s", group.exceptions[0])
        finally:
            self._gone = True
            for event in self._arrived.values():
                event.set()
            self._sock.close()

    async def request(self, message: Request[_Reply]) -> _Reply:
        """Sends a request and returns the worker's reply. If the call is cancelled, the reply is dropped.

        Raises trio.BrokenResourceError if the worker is gone, and RaftmftError if the request failed.
        """
        if self._gone:
            raise trio.BrokenResourceError("the worker is gone")
        self._next_id += 1
        number = self._next_id
        event = self._arrived[number] = trio.Event()
        try:
            self._send(wire.request(number, message))
            await event.wait()
            if number not in self._replies:
                raise trio.BrokenResourceError("the worker is gone")
            reply = self._replies[number]
            if isinstance(reply, wire.Failure):
                raise RaftmftError(reply.text)
            return reply.value(message)
        finally:
            self._arrived.pop(number, None)
            self._replies.pop(number, None)

    def notify(self, message: Notification) -> None:
        """Sends a notification, in order with other messages. It is lost if the worker is gone."""
        if not self._gone:
            with suppress(trio.BrokenResourceError):
                self._send(wire.notification(message))

    async def _take(self, arrived: wire.Call | wire.Success | wire.Failure, handler: Handler, nursery: trio.Nursery,
                    slots: trio.Semaphore) -> None:
        if isinstance(arrived, wire.Call):
            await _take_slot(slots)
            if arrived.id is None:
                # Notifications are handled in order, so that the end of a read precedes the end of its session.
                await self._serve(arrived, handler, slots)
            else:
                nursery.start_soon(self._serve, arrived, handler, slots)
        elif arrived.id in self._arrived:
            self._replies[arrived.id] = arrived
            self._arrived[arrived.id].set()

    async def _serve(self, call: wire.Call, handler: Handler, slots: trio.Semaphore) -> None:
        number, message = call.id or 0, None
        try:
            message = call.message()
            reply = wire.success(number, message, await handler(message, call))
        except Rejected as refusal:
            reply = wire.failure(number, wire.REJECTED, str(refusal), refusal.code)
        except NoQuorum as error:
            reply = wire.failure(number, wire.NO_QUORUM, str(error))
        except OutcomeUnknown as error:
            reply = wire.failure(number, wire.UNKNOWN, str(error))
        except RaftmftError as error:
            reply = wire.failure(number, wire.FAILED, str(error))
        except frames.NONSENSE as error:
            # This is a malformed request or a bug. Log it and fail only this request.
            log.exception("request %s from a worker failed", call.name, extra=fields(
                request=call.name, op=call.operation_id, session=getattr(message, "session", None),
                upload=getattr(message, "upload", None)))
            reply = wire.failure(
                number, wire.FAILED, f"{call.name} failed inside the node ({type(error).__name__}); see its log")
        finally:
            slots.release()
        if call.id is not None:
            self._send(reply)

    async def _receive(self) -> bytes:
        while True:
            await trio.lowlevel.wait_readable(self._sock)
            try:
                return self._sock.recv(READ_BYTES)
            except BlockingIOError:
                continue
            except OSError:
                return b""

    def _send(self, frame: bytes) -> None:
        self._unsent += frame
        if not self._has_unsent.is_set():
            self._write()
            if self._unsent:
                self._has_unsent.set()

    def _write(self) -> None:
        try:
            del self._unsent[: self._sock.send(self._unsent)]
        except BlockingIOError:
            pass
        except OSError:
            raise trio.BrokenResourceError("the worker is gone") from None

    async def _write_rest(self) -> None:
        while True:
            await self._has_unsent.wait()
            while self._unsent:
                with trio.move_on_after(STALL_LIMIT_S) as patience:
                    await trio.lowlevel.wait_writable(self._sock)
                if patience.cancelled_caught:
                    raise trio.BrokenResourceError("the worker is not reading from its link")
                self._write()
            self._has_unsent = trio.Event()


async def _take_slot(slots: trio.Semaphore) -> None:
    if slots.value:
        slots.acquire_nowait()  # `acquire` would yield to the event loop even though a slot is free
    else:
        await slots.acquire()
