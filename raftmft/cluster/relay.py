"""Opens the connection on which a client is relayed to the member that will serve it.

The member that accepted the connection dials the target's peer port and identifies the client in a signed preface. One
of its workers then moves the bytes (protocols/pump.py). SSH and TLS encrypt end to end, so another layer of TLS would
only add cost.

The target checks that the preface is signed with the cluster key, is addressed to it, is recent, and is not a replay.
"""

from __future__ import annotations

import errno
import logging
import secrets
import socket
import time
from collections import Counter, OrderedDict
from collections.abc import Awaitable, Callable

import trio

from raftmft.cluster.accepting import keep_alive
from raftmft.cluster.limited_log import TrioLimitedLog
from raftmft.core.protocols import FTPS, SFTP
from raftmft.logs.lines import fields
from raftmft.store import descriptors
from raftmft.text.addresses import address_text
from raftmft.wire import preface as wire
from raftmft.wire.frames import FrameError
from raftmft.wire.preface import LIMIT_MOST_MS, NONCE_SIZE, FtpPreface, Preface

CONNECT_TIMEOUT_S = 3.0
FRESH_S = 30.0
"""The maximum age of a preface, which is also the maximum difference between the two members' clocks."""
MAX_NONCES = 65_536
"""The number of prefaces remembered to detect replays. If more arrive within FRESH_S, the excess is refused."""
FIRST_WORD_S = 3.0
"""The target must send its SSH banner or its acknowledgment within this time, or another member is tried."""

log = logging.getLogger(__name__)


class PrefaceGuard:
    """Signs the prefaces that `member` sends, and verifies those that it receives. `clock_ms` is Unix time in ms."""

    def __init__(
        self, cluster_key: bytes, member: str, *, clock_ms: Callable[[], int] = lambda: int(time.time() * 1000)
    ) -> None:
        self._key = wire.preface_key(cluster_key)
        self._member = member
        self._clock_ms = clock_ms
        self._seen: OrderedDict[bytes, int] = OrderedDict()

    def rekey(self, cluster_key: bytes) -> None:
        """Switches to a new cluster key. Prefaces that were signed with any other key are refused."""
        self._key = wire.preface_key(cluster_key)

    def make(
        self,
        target: str,
        address: str,
        port: int,
        limit_s: float,
        protocol: str = SFTP,
        audience: int = 0,
        ftp: FtpPreface | None = None,
    ) -> bytes:
        """Returns the signed preface for relaying the client at address:port to `target`.

        `limit_s` is the time that the client has left to log in.
        """
        limit_ms = min(LIMIT_MOST_MS, max(0, int(limit_s * 1000)))
        preface = Preface(
            address=address,
            port=port,
            source=self._member,
            target=target,
            stamp_ms=self._clock_ms(),
            nonce=secrets.token_bytes(NONCE_SIZE),
            limit_ms=limit_ms,
            protocol=protocol,
            audience=audience,
            ftp=ftp,
        )
        return wire.encode_preface(self._key, preface)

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
        # A preface older than FRESH_S is refused as stale, so its nonce can be forgotten. The same applies to one
        # from before the clock was set back, which would otherwise keep all later nonces from being forgotten.
        while self._seen:
            oldest_age_s = (now - next(iter(self._seen.values()))) / 1000
            if -2 * FRESH_S <= oldest_age_s <= FRESH_S:
                break
            self._seen.popitem(last=False)
        if len(self._seen) >= MAX_NONCES:
            raise FrameError("too many relayed connections within half a minute")
        self._seen[preface.nonce] = preface.stamp_ms
        return preface


class RelayServer:
    """The target's side of a relay. `take` is the listener's `on_relay`.

    `on_client(sock, preface)` takes ownership of the socket. None of the client's data has been read from it.
    """

    def __init__(self, guard: PrefaceGuard, on_client: Callable[[socket.socket, Preface], Awaitable[None]]) -> None:
        self._guard = guard
        self._on_client = on_client
        self._refusals = TrioLimitedLog(log)
        self.counts: Counter[str] = Counter()

    async def take(self, sock: socket.socket, on_verified: Callable[[], object] = lambda: None) -> None:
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
        on_verified()
        await self._on_client(sock, preface)


async def reach(
    host: str, port: int, make_preface: Callable[[], bytes], protocol: str, *, first_word_s: float = FIRST_WORD_S
) -> tuple[socket.socket, int]:
    """Returns a connection that the member at host:port has accepted, and for FTPS the number of its worker.

    `make_preface` is called once, after connecting, so that the times in the preface count from then. Raises OSError if
    the member is unreachable, refuses or sends nothing.
    """
    target = await connect(host, port)
    try:
        with trio.move_on_after(first_word_s):
            target.sendall(make_preface())  # A new connection has buffer space for it.
            await trio.lowlevel.wait_readable(target)
            # An SSH banner is left in the socket for the client.
            first = target.recv(1, socket.MSG_PEEK if protocol == SFTP else 0)
            if not first:
                raise ConnectionError("it closed the connection without sending data")
            if protocol != SFTP and first != wire.ACCEPTED:
                raise ConnectionError("it refused the connection")
            if protocol == FTPS:
                return target, int.from_bytes(await _read_exactly(target, wire.WORKER_SIZE))
            return target, 0
        raise TimeoutError(f"it sent nothing for {first_word_s:g} s")
    except BaseException:
        target.close()
        raise


async def connect(host: str, port: int) -> socket.socket:
    """Returns a non-blocking connection with TCP keepalive. Raises OSError."""
    try:
        with trio.fail_after(CONNECT_TIMEOUT_S):
            connection = (await trio.open_tcp_stream(host, port)).socket
    except trio.TooSlowError:
        raise TimeoutError(f"{address_text(host, port)} did not answer in {CONNECT_TIMEOUT_S:g} s") from None
    sock = socket.socket(connection.family, socket.SOCK_STREAM, fileno=connection.detach())
    if descriptors.are_few(sock.fileno()):
        sock.close()
        raise OSError(errno.EMFILE, "this process is running out of file descriptors")
    sock.setblocking(False)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    keep_alive(sock)
    return sock


def _other_end(sock: socket.socket) -> str:
    try:
        host, port = sock.getpeername()[:2]
        return address_text(host, port)
    except OSError, ValueError:  # already disconnected, or not an IP socket
        return ""


async def _read_exactly(sock: socket.socket, size: int) -> bytes:
    """Reads exactly `size` bytes and no more. Raises ConnectionError if the stream ends early."""
    data = b""
    while len(data) < size:
        try:
            piece = sock.recv(size - len(data))
        except BlockingIOError:
            await trio.lowlevel.wait_readable(sock)
            continue
        if not piece:
            raise ConnectionError("a truncated relay preface or acknowledgment")
        data += piece
    return data
