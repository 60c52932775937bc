"""The listener on the peer port. It separates members from relayed clients, and limits unauthenticated connections.

The listener peeks at the first byte. A TLS ClientHello continues with mutual TLS and the Hello. A relay preface is
passed to `on_relay` with the raw socket. Any other connection is closed, counted and occasionally logged. At most
MAX_HANDSHAKES connections may be unidentified at a time. Beyond that, the oldest is closed, because real members
identify themselves within milliseconds.
"""

from __future__ import annotations

import logging
import socket
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager

import trio

from raftmft.cluster import discovery, hello
from raftmft.cluster.accepting import accept, keep_alive
from raftmft.cluster.hello import HANDSHAKE_TIMEOUT_S, Directory, LocalIdentity, PeerRefused
from raftmft.cluster.joining import JoinServer, Request
from raftmft.cluster.limited_log import TrioLimitedLog
from raftmft.cluster.tls import PeerTlsStream
from raftmft.logs.lines import fields
from raftmft.store import descriptors
from raftmft.wire import data, joining, peer, preface
from raftmft.wire.frames import FrameError

MAX_HANDSHAKES = 128
REDUCED_MAX_HANDSHAKES = 8
"""Replaces MAX_HANDSHAKES while this process is nearly out of file descriptors."""
CONNECTIONS_PER_MEMBER = 32
BACKLOG = 4096
"""The default of net.core.somaxconn. A client beyond the backlog may consider itself connected, and wait forever."""
LOG_PERIOD_S = 10.0
PROBE = b"\x8d"
"""All that a member sends on a connection that only tests the line (`can_connect`)."""
_TLS_RECORD = b"\x16"

log = logging.getLogger(__name__)

Serve = Callable[[str, PeerTlsStream], Awaitable[None]]
TakeRelay = Callable[[socket.socket, Callable[[], object]], Awaitable[None]]


def open_port(
    host: str, port: int, kind: socket.SocketKind = socket.SOCK_STREAM, *, listens: bool = True
) -> socket.socket:
    """Returns a listening TCP socket, or a bound UDP socket, for an address or name of this host.

    Port 0 selects any free port. A socket on "::" accepts IPv4 too. Raises OSError if the address cannot be bound.
    Without `listens`, a TCP socket refuses connections until its `listen` method is called.
    """
    family, socket_type, _, _, address = socket.getaddrinfo(host, port, type=kind, flags=socket.AI_PASSIVE)[0]
    opened = socket.socket(family, socket_type)
    try:
        if family == socket.AF_INET6:
            opened.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        if kind == socket.SOCK_STREAM:
            opened.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            keep_alive(opened)
        opened.bind(address)
        if kind == socket.SOCK_STREAM and listens:
            opened.listen(BACKLOG)
        opened.setblocking(False)
    except BaseException:
        opened.close()
        raise
    return opened


async def can_connect(address: tuple[str, int]) -> bool:
    """Returns whether a peer port accepts a connection. Its kernel does that, however busy the node is."""
    with trio.move_on_after(hello.DIAL_TIMEOUT_S):
        try:
            async with await trio.open_tcp_stream(*address) as stream:
                await stream.send_all(PROBE)
        except socket.gaierror, trio.BrokenResourceError:
            pass  # neither shows that the line is blocked
        except OSError:
            return False
        return True
    return False


class PeerListener:
    """Serves the peer port.

    `on_control` and `on_bulk` receive (member, stream) and run for the lifetime of the connection. `on_relay` takes
    ownership of a raw socket with the preface unread, and must hand it over or close it within HANDSHAKE_TIMEOUT_S.
    It calls its second argument once the preface is verified.

    `directory` is called for each connection. `join_server` answers joining hosts, and `on_secret` answers hosts that
    present a join secret. `on_data` passes a copy of a data connection's socket to a worker.
    """

    def __init__(
        self,
        me: LocalIdentity,
        directory: Directory,
        *,
        on_control: Serve,
        on_bulk: Serve,
        on_relay: TakeRelay,
        join_server: JoinServer | None = None,
        on_secret: Callable[[socket.socket], Awaitable[None]] | None = None,
        on_data: Callable[[socket.socket, str], Awaitable[None]] | None = None,
        handshake_timeout_s: float = HANDSHAKE_TIMEOUT_S,
    ) -> None:
        self._on_data = on_data
        self.handshake_timeout_s = handshake_timeout_s
        self._join_server = join_server
        self._on_secret = on_secret
        self._me = me
        self._directory = directory
        self._on_control = on_control
        self._on_bulk = on_bulk
        self._on_relay = on_relay
        self._undecided: dict[trio.CancelScope, None] = {}
        self._members: dict[str, dict[trio.CancelScope, str]] = {}
        self._logged_at = float("-inf")
        self._unlogged = 0
        self._unaccepted = TrioLimitedLog(log)
        self.counts: Counter[str] = Counter()
        self.is_cut_off = False  # in a drill

    async def serve(
        self, listening: socket.socket, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
    ) -> None:
        """Accepts connections until cancelled, and then closes all of them and the listening socket."""
        acceptor = trio.socket.from_stdlib_socket(listening)
        try:
            async with trio.open_nursery() as nursery:
                task_status.started()
                while True:
                    sock, address = await accept(acceptor, self._unaccepted, "the peer port")
                    if self.is_cut_off:
                        sock.close()
                    else:
                        nursery.start_soon(self._handle, sock, address[0])
        finally:
            listening.close()

    def cut_off(self, member: str) -> int:
        """Immediately closes all connections that `member` opened to this member, and returns their number."""
        scopes = self._members.get(member, {})
        for scope in scopes:
            scope.cancel()
        return len(scopes)

    def recheck(self) -> None:
        """Closes the connections whose certificates are not listed. Call it whenever the directory changes."""
        listed = self._directory()
        for member, scopes in self._members.items():
            for scope, fingerprint in scopes.items():
                if listed.get(fingerprint) != member:
                    scope.cancel()

    async def _handle(self, sock: socket.socket, address: str) -> None:
        stream: PeerTlsStream | None = None
        request: Request | None = None
        owns_socket = True
        try:
            with self._unidentified(sock) as scope:
                first = await _first_byte(sock)
                if first == PROBE:
                    sock.recv(len(PROBE))  # unread input would turn the close into a reset
                    return
                if first == preface.MAGIC[:1]:
                    self.counts["relay"] += 1
                    owns_socket = False
                    await self._on_relay(sock, lambda: self._identified(sock, scope))
                    return
                if first == data.MAGIC[:1] and self._on_data is not None:
                    self.counts["data"] += 1
                    await self._on_data(sock, address)
                    return
                if first == discovery.MAGIC[:1] and self._on_secret is not None:
                    await self._on_secret(sock)
                    return
                if first == joining.MAGIC[:1] and self._join_server is not None:
                    self.counts["join"] += 1
                    stream, request = await self._join_server.listen(sock)
                elif first == _TLS_RECORD:
                    stream = PeerTlsStream(sock, self._me.server, server_side=True)
                    member, channel = await hello.answer(self._me, stream, self._directory)
                elif first:
                    self._refused("stranger", address, "spoke neither TLS nor the relay preface")
                    return
                else:
                    self._refused("stranger", address, "closed the connection without sending data")
                    return
            if scope.cancelled_caught:
                self._refused("slow", address, "did not identify itself in time")
            elif request is not None and self._join_server is not None:
                await self._join_server.answer(stream, request)
            else:
                await self._serve_member(member, channel, stream, address)
        except hello.Intercepted:
            self.counts["intercepted"] += 1
        except (PeerRefused, FrameError, OSError, trio.BrokenResourceError, trio.TooSlowError) as error:
            self._refused("refused", address, str(error))
        finally:
            if stream is not None:
                stream.close()
            elif owns_socket:
                sock.close()

    @contextmanager
    def _unidentified(self, sock: socket.socket) -> Iterator[trio.CancelScope]:
        """Tracks a connection until it is identified or times out. At the limit, the oldest one is closed first."""
        limit = REDUCED_MAX_HANDSHAKES if descriptors.are_few(sock.fileno()) else MAX_HANDSHAKES
        while len(self._undecided) >= limit:
            oldest = next(iter(self._undecided))
            del self._undecided[oldest]
            oldest.cancel()
        with trio.move_on_after(self.handshake_timeout_s) as scope:
            self._undecided[scope] = None
            try:
                yield scope
            finally:
                self._undecided.pop(scope, None)

    def _identified(self, sock: socket.socket, scope: trio.CancelScope) -> None:
        """Keeps a relayed client that awaits admission from displacing the handshakes of members."""
        if not descriptors.are_few(sock.fileno()):
            self._undecided.pop(scope, None)

    async def _serve_member(self, member: str, channel: str, stream: PeerTlsStream, address: str) -> None:
        scopes = self._members.setdefault(member, {})
        if len(scopes) >= CONNECTIONS_PER_MEMBER:
            self._refused("crowd", address, f"{member} already has {len(scopes)} open connections")
            return
        self.counts[channel] += 1
        with trio.CancelScope() as scope:
            scopes[scope] = stream.peer_fingerprint()
            try:
                serve = self._on_control if channel == peer.CONTROL else self._on_bulk
                await serve(member, stream)
            finally:
                del scopes[scope]

    def _refused(self, counter: str, address: str, reason: str) -> None:
        """Counts a refusal. Logs at most one line per LOG_PERIOD_S, so that clients cannot flood the log."""
        self.counts[counter] += 1
        now = trio.current_time()
        if now - self._logged_at < LOG_PERIOD_S:
            self._unlogged += 1
            return
        more = f" ({self._unlogged} more refused since the last such line)" if self._unlogged else ""
        log.warning("peer port: %s %s%s", address, reason, more, extra=fields(address=address, reason=reason))
        self._logged_at = now
        self._unlogged = 0


async def _first_byte(sock: socket.socket) -> bytes:
    """Returns the connection's first byte without consuming it, or b"" if the connection was closed first."""
    while True:
        await trio.lowlevel.wait_readable(sock)
        try:
            return sock.recv(1, socket.MSG_PEEK)
        except BlockingIOError:
            continue
