"""Moves the bytes of relayed connections between a client and the server that it is relayed to, its *target*.

A message costs two calls of splice(2), through a pipe that all connections share. A direction keeps the pipe only if
its receiver has not taken everything. When all MAX_PIPES are kept, data is peeked at and copied, and only what was sent
is consumed. A connection therefore needs no buffer, and no descriptor besides its two sockets.

Servers and clients infer from the way a connection ends whether a transfer was complete, so that is preserved:

- A FIN is passed on in its own direction, and the other direction continues.
- A reset is passed on after the data that preceded it.
- Closing a socket resets it until its stream has ended normally. That also holds if this process is killed.
- A server may take a client's close as proof of delivery, once TCP has acknowledged all its data. Here it is the relay
  that acknowledges, so a `ClosePolicy` can hold back that close until the client has acknowledged the data too.

The sockets are in an epoll set of their own, because the event loop reports no error of a socket that it does not read.
"""

from __future__ import annotations

import asyncio
import errno
import fcntl
import os
import select
import socket
import struct
import termios
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import NamedTuple

from raftmft.protocols.tls_records import RecordBoundaries

MAX_PIPES = 16
PIPE_BYTES = 512 << 10
COPY_BYTES = 128 << 10
MAX_UNSENT_BYTES = 1 << 20
"""Limits what the kernel queues for a slow receiver, in addition to the data in flight."""
MAX_EVENTS_A_TURN = 64
MAX_CLOSE_NOTIFY_BYTES = 85
"""The size of the record with which a TLS client closes: 24 bytes in TLS 1.3, and 23 to 85 in TLS 1.2."""
TARGET_RESET_S = 2.0
"""How long a client may leave unread what the target has sent before its reset."""

# No event signals an acknowledgment, so a connection that is ending is polled, with pauses in this range.
FIRST_PAUSE_S = 0.005
LONGEST_PAUSE_S = 0.5

_FLAGS = os.SPLICE_F_MOVE | os.SPLICE_F_NONBLOCK
_READING, _WRITING, _HELD, _ENDING, _ENDED, _DISCARDED = range(6)
"""The states of a direction. It waits for its sender, for its receiver, to pass on what may be a close_notify, or to
pass on its end. Finally, it has passed on a FIN, or its receiver has failed."""
_TCP_NOTSENT_LOWAT = getattr(socket, "TCP_NOTSENT_LOWAT", 25)
"""A Python that was built against old kernel headers, like the single file's, lacks the name."""


class ClosePolicy(NamedTuple):
    """How a connection ends. The first three fields limit the time without progress after each event."""

    client_closed_s: float = 60.0
    client_reset_s: float = 2.0
    target_closed_s: float = 2.0
    proves_delivery: bool = False
    """Whether the client's FIN and close_notify wait until it has acknowledged all that the target has sent."""
    holds_fin_s: float = 0.0
    """How long the client's FIN waits for that of a target that has begun to send."""


class _Side:
    """A socket, and the state of the direction that reads from it. `pending` bytes of that are in `pipe`."""

    __slots__ = (
        "events",
        "fd",
        "has_hung_up",
        "is_broken",
        "moved",
        "other",
        "pending",
        "pipe",
        "pump",
        "socket",
        "state",
    )
    other: _Side

    def __init__(self, pump: Pump, sock: socket.socket) -> None:
        self.pump = pump
        self.socket = sock
        self.fd = sock.fileno()
        self.state = _READING
        self.events: int | None = None
        self.pipe: tuple[int, int] | None = None
        self.pending = self.moved = 0
        self.is_broken = self.has_hung_up = False


class Pumps:
    """What the pumps of one event loop share. `is_scarce(fd)` says whether a new descriptor is needed elsewhere."""

    def __init__(self, is_scarce: Callable[[int], bool]) -> None:
        self.loop = asyncio.get_running_loop()
        self.is_scarce = is_scarce
        self.buffer = memoryview(bytearray(COPY_BYTES))
        self.empty_pipes: list[tuple[int, int]] = []
        self.can_splice = True
        self._pipe_count = 0
        self._sides: dict[int, _Side] = {}
        self._epoll = select.epoll()
        self.loop.add_reader(self._epoll.fileno(), self._dispatch)

    def add_pipe(self) -> bool:
        """Adds a pipe to `empty_pipes`, and returns whether that was possible."""
        if self._pipe_count >= MAX_PIPES or not self.can_splice:
            return False
        try:
            pipe = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        except OSError:
            return False
        self._pipe_count += 1
        if self.is_scarce(pipe[1]):
            self.close_pipe(pipe)
            return False
        with suppress(OSError):  # the user's limit for pipe buffers is reached
            fcntl.fcntl(pipe[1], fcntl.F_SETPIPE_SZ, PIPE_BYTES)
        self.empty_pipes.append(pipe)
        return True

    def close_pipe(self, pipe: tuple[int, int]) -> None:
        """Discards a pipe with its content."""
        self._pipe_count -= 1
        for fd in pipe:
            os.close(fd)

    def watch(self, side: _Side, events: int | None) -> None:
        """Sets the events of a socket. With 0, only errors are reported, and with None, nothing is."""
        if events == side.events:
            return
        if events is None:
            self._epoll.unregister(side.fd)
            del self._sides[side.fd]
        elif side.events is None:
            self._epoll.register(side.fd, events)
            self._sides[side.fd] = side
        else:
            self._epoll.modify(side.fd, events)
        side.events = events

    def _dispatch(self) -> None:
        for fd, events in self._epoll.poll(0, MAX_EVENTS_A_TURN):
            if (side := self._sides.get(fd)) is not None:
                side.pump.handle(side, events)


class Pump:
    """Takes ownership of two TCP sockets and joins them. `ended` is done once both are closed; do not cancel it.

    With `choices`, the target's first byte outside a TLS record is not passed on, but selects the policy from then on.
    With `repeats_choice`, it is passed on too, for a client that is another pump. Whatever the client has sent on the
    connection of `after` is passed on before anything that it sends on this one later.
    """

    def __init__(
        self,
        pumps: Pumps,
        client: socket.socket,
        target: socket.socket,
        policy: ClosePolicy,
        *,
        choices: Mapping[bytes, ClosePolicy] | None = None,
        after: Pump | None = None,
        repeats_choice: bool = False,
        target_reset_s: float = TARGET_RESET_S,
    ) -> None:
        self._pumps = pumps
        self._policy = policy
        self._choices = choices
        self._after = after
        self.target_reset_s = target_reset_s
        self._choice_flags = socket.MSG_PEEK if repeats_choice else 0
        self._client, self._target = _Side(self, client), _Side(self, target)
        self._client.other = self._target
        self._target.other = self._client
        self.ended: asyncio.Future[None] = pumps.loop.create_future()
        self._timer: asyncio.TimerHandle | None = None
        self._fin_at_s = 0.0
        self._handshake = RecordBoundaries()
        try:
            for sock in (client, target):
                _reset_on_close(sock, True)
                sock.setblocking(False)
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                sock.setsockopt(socket.IPPROTO_TCP, _TCP_NOTSENT_LOWAT, MAX_UNSENT_BYTES)
            self._watch()
        except OSError:
            self.close()

    @property
    def delivered(self) -> int:
        """A number that grows while either side acknowledges data."""
        return 0 if self.ended.done() else _delivered(self._client) + _delivered(self._target)

    def close(self) -> None:
        """Closes both sockets. Each is reset unless its stream has ended normally."""
        if self.ended.done():
            return
        self.ended.set_result(None)
        if self._timer is not None:
            self._timer.cancel()
        for side in (self._client, self._target):
            side.state = _DISCARDED
            self._pumps.watch(side, None)
            side.socket.close()
            if side.pipe is not None:
                self._pumps.close_pipe(side.pipe)

    def handle(self, side: _Side, events: int) -> None:
        """Handles the events of one socket."""
        if events != select.EPOLLIN:
            if events & (select.EPOLLERR | select.EPOLLHUP):
                side.has_hung_up = True
                self._watch()
            if events & select.EPOLLERR:
                self._fail(side)
            if events & select.EPOLLOUT and side.other.state == _WRITING:
                self._move(side.other)
        if events & select.EPOLLIN and side.state == _READING:
            self._move(side)

    # --- moving data ------------------------------------------------------------------------------
    def _move(self, source: _Side) -> None:
        if source.pipe is None:
            try:
                if self._awaits_choice(source) or not self._fill_pipe(source):
                    return self._copy(source)
            except BlockingIOError:
                return self._enter(source, _READING)
            except OSError:
                source.state = _ENDING
                self._fail(source)
                return self._pass_end(source)
        assert source.pipe is not None
        if source is self._client and not self._may_pass(source.pending):
            return
        try:
            sent = os.splice(source.pipe[0], source.other.fd, source.pending, flags=_FLAGS)
        except BlockingIOError:
            sent = 0
        except OSError:
            return self._fail(source.other)
        source.moved += sent
        source.pending -= sent
        if not source.pending:
            self._pumps.empty_pipes.append(source.pipe)
            source.pipe = None
        self._enter(source, _WRITING if source.pending else _READING)

    def _awaits_choice(self, source: _Side) -> bool:
        """Consumes the target's choice if it is next, and returns whether it is still to come. Raises OSError."""
        if self._choices is None or source is self._client:
            return False
        if self._handshake.is_within_record or source.socket.recv(1, socket.MSG_PEEK) not in self._choices:
            return True
        self._policy = self._choices[source.socket.recv(1, self._choice_flags)]
        self._choices = None
        return False

    def _fill_pipe(self, source: _Side) -> bool:
        """Returns False if `_copy` must read instead. splice stops at urgent data, and may report that as the end."""
        pumps = self._pumps
        if not (pumps.empty_pipes or pumps.add_pipe()):
            return False
        try:
            source.pending = os.splice(source.fd, pumps.empty_pipes[-1][1], PIPE_BYTES, flags=_FLAGS)
        except BlockingIOError:
            return False
        except OSError as error:
            if error.errno not in (errno.EINVAL, errno.ENOSYS, errno.EPERM):
                raise  # A reset is reported only once, so `_copy` would see a clean end of file.
            pumps.can_splice = False
            pumps.close_pipe(pumps.empty_pipes.pop())
        if source.pending:
            source.pipe = pumps.empty_pipes.pop()
        return source.pending > 0

    def _copy(self, source: _Side) -> None:
        """Raises OSError if the source fails."""
        buffer = self._pumps.buffer
        count = source.socket.recv_into(buffer, 0, socket.MSG_PEEK)
        if not count:
            source.socket.recv(1)  # consumes a last urgent byte, which would turn the close into a reset
            self._fin_at_s = self._pumps.loop.time()
            self._enter(source, _ENDING)
            return self._pass_end(source)
        if choices := (self._choices if source is self._target else None):
            count = self._handshake.bytes_before(choices, buffer[:count])
        data = buffer[:count] if self._after is None else bytes(buffer[:count])  # that pump uses the buffer too
        if source is self._client and not self._may_pass(count):
            return
        try:
            sent = source.other.socket.send(data)
        except BlockingIOError:
            return self._enter(source, _WRITING)
        except OSError:
            return self._fail(source.other)
        if choices:
            self._handshake.feed(buffer[:sent])
        source.socket.recv_into(buffer, sent, socket.MSG_TRUNC)
        source.moved += sent
        self._enter(source, _WRITING if sent < count else _READING)

    def _may_pass(self, count: int) -> bool:
        """Whether this many bytes that were read from the client may be sent now."""
        if self._after is not None:
            self._after.handle(self._after._client, select.EPOLLIN)
        if count <= MAX_CLOSE_NOTIFY_BYTES and self._awaits_delivery():
            self._enter(self._client, _HELD)
            return False
        return True

    def _enter(self, source: _Side, state: int) -> None:
        if state != source.state:
            source.state = state
            self._watch()
            if state >= _HELD:
                self._begin_polling()

    def _watch(self) -> None:
        for side in (self._client, self._target):
            events = select.EPOLLIN * (side.state == _READING) | select.EPOLLOUT * (side.other.state == _WRITING)
            self._pumps.watch(side, None if side.has_hung_up and not events else events)  # it would be reported forever

    # --- ending -----------------------------------------------------------------------------------
    def _awaits_delivery(self) -> bool:
        client = self._client
        target = self._target
        if not self._policy.proves_delivery:
            return False
        return bool(target.pending or _queued(client, termios.TIOCOUTQ) or _queued(target, termios.FIONREAD))

    def _holds_fin(self) -> bool:
        target = self._target
        waited_s = self._pumps.loop.time() - self._fin_at_s
        may_wait = self._choices is not None or waited_s < self._policy.holds_fin_s
        is_early = target.moved > 0 and target.state != _ENDED and may_wait
        return is_early or self._awaits_delivery()

    def _pass_end(self, source: _Side) -> None:
        """Passes on the FIN or the reset of a source that has no more data, unless that must wait."""
        sink = source.other
        if source.state != _ENDING:
            return
        if source.is_broken:
            if not _queued(sink, termios.TIOCOUTQ):  # a reset would discard it
                self.close()
            return
        if source is self._client:
            is_held = self._holds_fin()
            if source.socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):  # after a hang-up, no event reports it
                return self._fail(source)
            if is_held:
                return
        try:
            sink.socket.shutdown(socket.SHUT_WR)
        except OSError:
            return self._fail(sink)
        source.state = _ENDED
        if source is self._target:
            _reset_on_close(sink.socket, False)
        if sink.state == _ENDED:
            _reset_on_close(self._target.socket, False)
            self.close()
        self._pass_end(sink)

    def _fail(self, side: _Side) -> None:
        """Stops sending to a socket that was reset or lost. What it has received is still read."""
        if side.other.is_broken or (self._policy.proves_delivery if side is self._client else side.state == _ENDED):
            return self.close()
        side.is_broken = True
        if side.state == _ENDED:
            side.state = _ENDING
        self._enter(side.other, _DISCARDED)
        self._watch()
        self._pass_end(side)

    def _begin_polling(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._pumps.loop.call_later(FIRST_PAUSE_S, self._poll, FIRST_PAUSE_S, None, 0.0)

    def _poll(self, pause_s: float, delivered_before: int | None, stalled_s: float) -> None:
        client = self._client
        target = self._target
        timer = self._timer
        if client.state == _HELD:
            self._move(client)
        self._pass_end(client)
        self._pass_end(target)
        if self.ended.done() or self._timer is not timer or max(client.state, target.state) < _HELD:
            return
        delivered = self.delivered
        stalled_s = stalled_s + pause_s if delivered == delivered_before else 0.0
        if stalled_s >= self._stall_limit_s():
            return self.close()
        pause_s = min(2 * pause_s, LONGEST_PAUSE_S)
        self._timer = self._pumps.loop.call_later(pause_s, self._poll, pause_s, delivered, stalled_s)

    def _stall_limit_s(self) -> float:
        if self._target.is_broken:
            return self.target_reset_s
        if self._client.is_broken:
            return self._policy.client_reset_s
        return self._policy.target_closed_s if self._target.state == _ENDED else self._policy.client_closed_s


def _reset_on_close(sock: socket.socket, is_on: bool) -> None:
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", is_on, 0))


def _delivered(source: _Side) -> int:
    return source.moved - _queued(source.other, termios.TIOCOUTQ)


def _queued(side: _Side, request: int) -> int:
    return int(struct.unpack("i", fcntl.ioctl(side.fd, request, bytes(4)))[0])
