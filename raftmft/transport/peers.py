"""All data connections of one worker: it opens them on demand, limits them, and closes those that are idle, silent or
no longer permitted.
"""

from __future__ import annotations

import asyncio
import logging
import socket
import ssl
import time
from collections.abc import Callable

from raftmft.logs.lines import fields
from raftmft.memory_file import memory_file
from raftmft.store import descriptors
from raftmft.store.contentkeys import Buffer
from raftmft.transport.connection import (
    Incoming,
    NotConnected,
    OnProgress,
    OutgoingConnection,
    RegisteredOperation,
    ServerConnection,
    TransportReply,
    configure,
    fail,
)
from raftmft.transport.stream import reason_of
from raftmft.wire.peer import VERIFY_NO_CHECK_TIME
from raftmft.wire.worker.members import Credentials, Members

log = logging.getLogger(__name__)

MAX_HANDSHAKES = 64
"""Limits the incoming connections that have not identified themselves. Beyond that, the oldest is closed."""
MAX_INCOMING = 512
REDIAL_AFTER_S = 1.0
CHECK_EVERY_S = 5.0
MAX_SILENT_CHECKS = 6
"""The side that dialed closes a connection that was silent for this many checks. The other side waits twice as long."""
LOG_PERIOD_S = 10.0
"""At most one refused connection is logged in this time."""
DEFAULT_OPERATION_BYTES = 16 << 20


class Peers:
    """Sends requests to the workers of other members, and serves theirs. Use it only on the event loop."""

    def __init__(self) -> None:
        self.view = Members(me="", cluster_id="", replicas=1, storing=[], peers={}, directory={}, is_direct=False)
        self._credentials = Credentials(chain_and_key=b"", anchors="")
        self._contexts: dict[bool, ssl.SSLContext] = {}
        self._operations: dict[str, RegisteredOperation] = {}
        self._outgoing: dict[tuple[str, str], OutgoingConnection] = {}
        """By member and operation."""
        self._incoming: dict[bytes, ServerConnection] = {}
        """By ticket, oldest first."""
        self._timer: asyncio.TimerHandle | None = None
        self._logged_at = float("-inf")

    def handle(
        self, operation: str, handler: Callable[[Incoming], None], max_bytes: int = DEFAULT_OPERATION_BYTES
    ) -> None:
        """Registers the handler of an operation. Its RaftmftError, or an error for malformed input, is a refusal.

        While unanswered requests use `max_bytes`, only the connections that have none of them are read.
        """
        self._operations[operation] = RegisteredOperation(handler, max_bytes)

    def is_usable(self, member: str) -> bool:
        """Returns whether the member has a peer link to this node and accepts data connections."""
        return member in self.view.peers

    def request(
        self,
        member: str,
        operation: str,
        args: object,
        payload: Buffer = b"",
        is_encrypted: bool = False,
        on_progress: OnProgress | None = None,
    ) -> asyncio.Future[TransportReply]:
        """Sends a request to a worker of the member. The future fails with ConnectionFailed or RequestRefused.

        `args` is a msgpack value of less than 64 KiB. The payload is at most a chunk, and must not change afterward.
        `is_encrypted` permits it to bypass TLS. Cancelling the future drops the request if it has not been sent. The
        caller limits its bytes in flight, and how long it waits for a member that answers only other requests.
        """
        connection = self._outgoing.get((member, operation))
        if connection is None or connection.is_closed:
            loop = asyncio.get_running_loop()
            try:
                if not self.is_usable(member):
                    raise ConnectionError("it is not linked")
                if connection is not None and loop.time() < connection.dial_failed_at + REDIAL_AFTER_S:
                    raise ConnectionError("the last attempt has just failed")
                connection = OutgoingConnection(member, operation, lambda: self.view, self._context(is_server=False))
            except OSError as error:
                return fail(loop.create_future(), NotConnected(f"no data connection to {member}: {reason_of(error)}"))
            self._outgoing[member, operation] = connection
            self._schedule_check()
        return connection.request(args, payload, is_encrypted, on_progress)

    def accept(self, accepted: socket.socket, address: str, ticket: bytes) -> None:
        """Takes over a connection whose opening the node has read. Only a companion has a ticket."""
        try:
            configure(accepted)
            if descriptors.are_few(accepted.fileno()) or len(self._incoming) >= MAX_INCOMING:
                raise ConnectionError("this worker has too many connections")
            if ticket and ticket not in self._incoming:
                raise ConnectionError("its ticket is unknown")
            context = self._context(is_server=True)
        except OSError as error:
            accepted.close()
            return self._log_refusal(address, reason_of(error))
        if ticket:
            return self._incoming[ticket].pair(accepted)
        unidentified = [one for one in self._incoming.values() if one.operation is None]
        if len(unidentified) >= MAX_HANDSHAKES:
            unidentified[0].close("too many connections have not identified themselves")
        connection = ServerConnection(address, self._operations, lambda: self.view, self._ended)
        self._incoming[connection.ticket] = connection
        self._schedule_check()
        connection.start(accepted, context)

    def update(self, news: Members | Credentials) -> None:
        """Applies a notification from the node. New credentials affect only later handshakes."""
        if isinstance(news, Credentials):
            self._credentials = news
            self._contexts = {}
            return
        unlinked = self.view.peers.keys() - news.peers.keys()
        self.view = news
        for connection in self._connections():
            connection.is_direct = news.is_direct
            if connection.fingerprint and news.directory.get(connection.fingerprint) != connection.member:
                connection.close("its certificate is no longer listed")
            elif connection.member in unlinked:
                connection.close("the link to the member is down")
            elif isinstance(connection, OutgoingConnection) and connection.member in news.peers:
                connection.limit_window(news.peers[connection.member].window_bytes)

    def close(self) -> None:
        """Closes all connections."""
        for connection in self._connections():
            connection.close("this worker is stopping")

    def _connections(self) -> list[OutgoingConnection | ServerConnection]:
        return [*self._outgoing.values(), *self._incoming.values()]

    def _context(self, *, is_server: bool) -> ssl.SSLContext:
        """Returns a context with the same requirements as those of cluster/certificates.py. Raises OSError."""
        if is_server not in self._contexts:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if is_server else ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname = False
            context.verify_mode = ssl.CERT_REQUIRED
            context.verify_flags |= ssl.VERIFY_X509_STRICT | VERIFY_NO_CHECK_TIME
            context.minimum_version = ssl.TLSVersion.TLSv1_3
            if is_server:
                context.num_tickets = 0
            with memory_file(self._credentials.chain_and_key) as path:
                context.load_cert_chain(path)
            context.load_verify_locations(cadata=self._credentials.anchors)
            self._contexts[is_server] = context
        return self._contexts[is_server]

    def _schedule_check(self) -> None:
        if self._timer is None and (self._outgoing or self._incoming):
            self._timer = asyncio.get_running_loop().call_later(CHECK_EVERY_S, self._check)

    def _check(self) -> None:
        """Closes silent connections. It counts checks instead of time, so that a pause of this process closes none."""
        for connection in self._connections():
            connection.silent_checks += 1
            limit = MAX_SILENT_CHECKS if isinstance(connection, OutgoingConnection) else 2 * MAX_SILENT_CHECKS
            if connection.silent_checks > limit:
                connection.close(f"it was silent for {limit * CHECK_EVERY_S:g} s")
        self._outgoing = {key: one for key, one in self._outgoing.items() if not one.is_closed}
        self._timer = None
        self._schedule_check()

    def _ended(self, connection: ServerConnection, reason: str) -> None:
        del self._incoming[connection.ticket]
        if connection.operation is None:
            self._log_refusal(connection.address, reason)

    def _log_refusal(self, address: str, reason: str) -> None:
        if time.monotonic() - self._logged_at >= LOG_PERIOD_S:
            self._logged_at = time.monotonic()
            log.warning(
                "peer port: refused a data connection from %s: %s",
                address,
                reason,
                extra=fields(address=address, reason=reason),
            )
