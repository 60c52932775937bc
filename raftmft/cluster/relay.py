"""Relays a client's connection to the member that will serve it.

The member that accepted the connection dials the target's peer port and identifies the client in a signed preface. It
then moves bytes in both directions inside the kernel (os.splice through pipes), or copies them where splice is
unavailable. SSH and HTTPS encrypt end to end, so another layer of TLS would only add cost.

The target checks that the preface is signed with the cluster key, is addressed to it, is recent, and is not a replay.

An HTTPS server and its client infer from the way a connection ends whether a transfer was complete. A relayed HTTPS
connection that fails or is canceled is therefore reset at both ends. The server also takes a client's normal close
as proof of delivery, once TCP has acknowledged all its data. Here it is the relay that acknowledges, so the relay holds
back that close until the client has acknowledged the data too.
"""

from __future__ import annotations

import errno
import fcntl
import logging
import os
import secrets
import socket
import struct
import termios
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Any

import trio

from raftmft.cluster.accepting import keep_alive
from raftmft.cluster.limited_log import LimitedLog
from raftmft.core.protocols import SFTP
from raftmft.logs.lines import fields
from raftmft.store import descriptors
from raftmft.text.addresses import address_text
from raftmft.wire import preface as wire
from raftmft.wire.frames import FrameError
from raftmft.wire.preface import LIMIT_MOST_MS, NONCE_SIZE, Preface

CONNECT_TIMEOUT_S = 3.0
FRESH_S = 30.0
"""The maximum age of a preface, which is also the maximum difference between the two members' clocks."""
MAX_NONCES = 65_536
"""The number of prefaces remembered to detect replays. If more arrive within FRESH_S, the excess is refused."""
PIPE_BYTES = 256 << 10
COPY_BYTES = 64 << 10
HALF_CLOSED_S = 60.0
"""How long the server may continue to send after the client has closed its direction."""
SERVER_CLOSED_S = 2.0
"""How long the client may continue to send after the server has closed. An SSH server closes both directions."""
FIRST_WORD_S = 3.0
"""The target must send its SSH banner or its acknowledgment within this time, or another member is tried."""
MAX_CLOSE_NOTIFY_BYTES = 31
"""The size of the record with which a TLS client closes: 24 bytes in TLS 1.3, and 23 or 31 in TLS 1.2."""
FIRST_PAUSE_S, LONGEST_PAUSE_S = 0.005, 0.5
_RESET_ON_CLOSE = struct.pack("ii", 1, 0)
_Gate = Callable[[], Awaitable[None]] | None
"""Awaited before the end of a stream is passed on, and before data that is short enough to be a TLS close_notify."""

log = logging.getLogger(__name__)


class PrefaceGuard:
    """Signs the prefaces that `member` sends, and verifies those that it receives. `clock_ms` is Unix time in ms."""

    def __init__(self, cluster_key: bytes, member: str, *,
                 clock_ms: Callable[[], int] = lambda: int(time.time() * 1000)) -> None:
        self._key, self._member, self._clock_ms = wire.preface_key(cluster_key), member, clock_ms
        self._seen: dict[bytes, int] = {}

    def rekey(self, cluster_key: bytes) -> None:
        """Switches to a new cluster key. Prefaces that were signed with any other key are refused."""
        self._key = wire.preface_key(cluster_key)

    def make(self, target: str, address: str, port: int, limit_s: float, protocol: str = SFTP,
             audience: int = 0) -> bytes:
        """Returns the signed preface for relaying the client at address:port to `target`.

        `limit_s` is the time that the client has left to log in.
        """
        limit_ms = min(LIMIT_MOST_MS, max(0, int(limit_s * 1000)))
        return wire.encode_preface(self._key, Preface(address, port, self._member, target, self._clock_ms(),
                                                      secrets.token_bytes(NONCE_SIZE), limit_ms, protocol, audience))

    def check(self, data: bytes | bytearray) -> Preface:
        """Verifies and returns a preface. Raises FrameError if it is forged, stale, replayed or for another member."""
        preface = wire.decode_preface(self._key, data)
        if preface.target != self._member:
            raise FrameError("a relay preface for another member")
        now = self._clock_ms()
        if abs(now - preface.stamp_ms) > FRESH_S * 1000:
            raise FrameError("a stale relay preface: check the members' clocks")
        if preface.nonce in self._seen:
            raise FrameError("a replayed relay preface")
        if len(self._seen) >= MAX_NONCES:
            # A preface older than FRESH_S is refused as stale, so its nonce can be forgotten.
            self._seen = {nonce: stamp for nonce, stamp in self._seen.items() if now - stamp <= FRESH_S * 1000}
            if len(self._seen) >= MAX_NONCES:
                raise FrameError("too many relayed connections within half a minute")
        self._seen[preface.nonce] = preface.stamp_ms
        return preface


class RelayServer:
    """The target's side of a relay. `take` is the listener's `on_relay`.

    `on_client(sock, preface)` takes ownership of the socket. None of the client's data has been read from it.
    """

    def __init__(self, guard: PrefaceGuard, on_client: Callable[[socket.socket, Preface], Awaitable[None]]) -> None:
        self._guard, self._on_client = guard, on_client
        self._refusals = LimitedLog(log)
        self.counts: Counter[str] = Counter()

    async def take(self, sock: socket.socket) -> None:
        """Reads exactly the preface and passes the socket on, or closes it if the preface is invalid.

        The caller sets the timeout. Cancellation during the read closes the socket.
        """
        source = _other_end(sock)
        try:
            head = await _read_exactly(sock, wire.HEAD_SIZE)
            preface = self._guard.check(head + await _read_exactly(sock, wire.rest_length(head)))
        except BaseException as error:
            sock.close()
            if isinstance(error, FrameError | OSError):
                self.counts["refused"] += 1
                self._refusals.say("a relayed connection was refused: %s", error, extra=fields(address=source))
                return
            raise
        self.counts["taken"] += 1
        await self._on_client(sock, preface)


async def relay(client: socket.socket, host: str, port: int, make_preface: Callable[[], bytes],
                about: Mapping[str, Any] | None = None, protocol: str = SFTP) -> None:
    """Takes ownership of `client` and relays it to the member at host:port.

    The relay ends when both directions have ended, one of them fails, or one has outlasted the other for too long. Both
    sockets are then closed, as they are on cancellation. `make_preface` is called once, after connecting, so that the
    times in the preface count from then. `about` is the `extra` of log lines, and identifies the client and the member.

    Raises OSError if the member is unreachable or sends nothing. `client` is then still open and unread, and belongs to
    the caller again.
    """
    try:
        target = await _greeted(await _connect(host, port), make_preface(), protocol)
    except trio.Cancelled:
        client.close()
        raise
    is_complete = False
    try:
        client.setblocking(False)
        is_complete = await _both_ways(client, target, None if protocol == SFTP else partial(
            _await_delivery, client, target))
    except OSError as error:
        log.info("a relayed connection broke: %s", error, extra=about)
    finally:
        for sock in (client, target):
            if protocol != SFTP and not is_complete:
                with suppress(OSError):
                    sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
            sock.close()


async def _connect(host: str, port: int) -> socket.socket:
    try:
        with trio.fail_after(CONNECT_TIMEOUT_S):
            connection = (await trio.open_tcp_stream(host, port)).socket
    except trio.TooSlowError:
        raise TimeoutError(f"the member at {host}:{port} did not answer in {CONNECT_TIMEOUT_S:g} s") from None
    sock = socket.socket(connection.family, socket.SOCK_STREAM, fileno=connection.detach())
    if descriptors.are_few(sock.fileno()):
        sock.close()
        raise OSError(errno.EMFILE, "this process is running out of file descriptors")
    sock.setblocking(False)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    keep_alive(sock)
    return sock


async def _greeted(target: socket.socket, preface: bytes, protocol: str) -> socket.socket:
    """Sends the preface and returns `target` once the member has begun to send. Closes the socket if this raises."""
    try:
        with trio.move_on_after(FIRST_WORD_S):
            await _send_all(target, memoryview(preface))
            await trio.lowlevel.wait_readable(target)
            first = target.recv(1, socket.MSG_PEEK if protocol == SFTP else 0)
            if not first:
                raise ConnectionError("it closed the connection without sending data")
            if protocol != SFTP and first != wire.ACCEPTED:
                raise ConnectionError("it refused the connection")
            return target
        raise TimeoutError(f"it sent nothing for {FIRST_WORD_S:g} s")
    except BaseException:
        target.close()
        raise


async def _await_delivery(client: socket.socket, target: socket.socket) -> None:
    """Waits until the client has acknowledged all that the target has sent. Raises OSError if it never does."""
    pause_s = FIRST_PAUSE_S
    with trio.move_on_after(HALF_CLOSED_S):
        while True:  # No event signals an acknowledgment. The pipe has data only while the client's queue is full.
            if error := client.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
                raise OSError(error, os.strerror(error))
            if not _queued(client, termios.TIOCOUTQ) and not _queued(target, termios.FIONREAD):
                return
            await trio.sleep(pause_s)
            pause_s = min(2 * pause_s, LONGEST_PAUSE_S)
    raise TimeoutError("the client has closed the connection and does not read")


def _queued(sock: socket.socket, request: int) -> int:
    return int(struct.unpack("i", fcntl.ioctl(sock, request, bytes(4)))[0])


async def _both_ways(client: socket.socket, target: socket.socket, client_gate: _Gate = None) -> bool:
    """Moves data in both directions. Returns whether the connection ended without a failure."""
    async with trio.open_nursery() as nursery:
        ended, has_failed, has_server_closed = 0, False, False

        async def one_way(source: socket.socket, sink: socket.socket, other_may_last_s: float, gate: _Gate) -> None:
            nonlocal ended, has_failed, has_server_closed
            try:
                await _move(source, sink, gate)
                if gate is not None:
                    await gate()
                sink.shutdown(socket.SHUT_WR)
                has_server_closed |= source is target
            except OSError:
                # The connection was reset or lost, so neither direction can continue.
                has_failed = True
                nursery.cancel_scope.cancel()
            ended += 1
            if ended == 1:
                nursery.cancel_scope.deadline = trio.current_time() + other_may_last_s

        nursery.start_soon(one_way, client, target, HALF_CLOSED_S, client_gate)
        nursery.start_soon(one_way, target, client, SERVER_CLOSED_S, None)
    return has_server_closed and not has_failed


async def _move(source: socket.socket, sink: socket.socket, gate: _Gate = None) -> None:
    """Moves all data from `source` to `sink`, until end of file. Raises OSError if either socket fails."""
    try:
        pipe_out, pipe_in = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
    except OSError:  # out of file descriptors, or the user's limit for pipes is reached
        await _copy(source, sink, gate)
        return
    try:
        try:
            fcntl.fcntl(pipe_in, fcntl.F_SETPIPE_SZ, PIPE_BYTES)
        except OSError:
            log.debug("cannot enlarge the pipe: the user's limit for pipe buffers is reached")
        spliced = not descriptors.are_few(pipe_in) and await _splice(source, sink, pipe_out, pipe_in, gate)
    finally:
        os.close(pipe_out)
        os.close(pipe_in)
    if not spliced:
        await _copy(source, sink, gate)


async def _splice(source: socket.socket, sink: socket.socket, pipe_out: int, pipe_in: int, gate: _Gate) -> bool:
    """Returns True at end of file, or False, without moving any data, if the kernel cannot splice these sockets."""
    flags = os.SPLICE_F_MOVE | os.SPLICE_F_NONBLOCK
    moved = False
    while True:
        try:
            count = os.splice(source.fileno(), pipe_in, PIPE_BYTES, flags=flags)
        except BlockingIOError:  # the pipe is empty at this point, so the source has no data
            await trio.lowlevel.wait_readable(source)
            continue
        except OSError as error:
            # Any other error belongs to the connection. A reset must not be mistaken for "cannot splice": it is
            # reported only once, so the fallback would see a clean end of file.
            if moved or error.errno not in (errno.EINVAL, errno.ENOSYS):
                raise
            return False
        if not count:
            return True
        moved = True
        if gate is not None and count <= MAX_CLOSE_NOTIFY_BYTES:
            await gate()
        while count:
            try:
                count -= os.splice(pipe_out, sink.fileno(), count, flags=flags)
            except BlockingIOError:
                await trio.lowlevel.wait_writable(sink)
        await trio.lowlevel.checkpoint()


async def _copy(source: socket.socket, sink: socket.socket, gate: _Gate) -> None:
    buffer = memoryview(bytearray(COPY_BYTES))
    while True:
        try:
            count = source.recv_into(buffer)
        except BlockingIOError:
            await trio.lowlevel.wait_readable(source)
            continue
        if not count:
            return
        if gate is not None and count <= MAX_CLOSE_NOTIFY_BYTES:
            await gate()
        await _send_all(sink, buffer[:count])
        await trio.lowlevel.checkpoint()


async def _send_all(sink: socket.socket, data: memoryview) -> None:
    while data:
        try:
            data = data[sink.send(data):]
        except BlockingIOError:
            await trio.lowlevel.wait_writable(sink)


def _other_end(sock: socket.socket) -> str:
    try:
        host, port = sock.getpeername()[:2]
        return address_text(host, port)
    except (OSError, ValueError):  # already disconnected, or not an IP socket
        return ""


async def _read_exactly(sock: socket.socket, size: int) -> bytes:
    """Reads exactly `size` bytes and no more. Raises FrameError if the stream ends early."""
    data = b""
    while len(data) < size:
        try:
            piece = sock.recv(size - len(data))
        except BlockingIOError:
            await trio.lowlevel.wait_readable(sock)
            continue
        if not piece:
            raise FrameError("a truncated relay preface")
        data += piece
    return data
