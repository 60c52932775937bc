"""The HTTPS connections of one worker, and their certificate."""

from __future__ import annotations

import asyncio
import logging
import math
import resource
import socket
import ssl
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache, partial

from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.logs.rate_limit import LimitedLog
from raftmft.protocols import tls_failures
from raftmft.protocols.host import AcceptedClient, Host
from raftmft.protocols.https.acme_challenges import challenge_context
from raftmft.protocols.https.http import limits
from raftmft.protocols.https.http.connection import HttpConnection
from raftmft.protocols.https.http.limits import HttpTimings
from raftmft.protocols.https.http.messages import HttpRequest
from raftmft.protocols.https.http.routing import Handler
from raftmft.protocols.tls import ConnectionLost, TlsStream
from raftmft.protocols.tls_contexts import Offer, Offers, base_context
from raftmft.wire.worker.control import GetAcmeChallenges
from raftmft.wire.worker.https_clients import ReportUnreadChallenge

log = logging.getLogger(__name__)


class HttpsServer:
    """Serves the HTTPS connections that the node hands over.

    A connection has no session of its own, because its requests may present different credentials. The node counts it
    as waiting for a login until its first request has arrived. From then on, the limits of this worker apply.
    """

    def __init__(self, host: Host, handle: Handler, *, timings: HttpTimings | None = None) -> None:
        self._host = host
        self._handle = handle
        self.timings = timings or HttpTimings()
        self._context_for = lru_cache(2)(server_context)
        self._connections: set[HttpConnection] = set()
        self._is_draining = False
        self.is_cut: Callable[[AcceptedClient], bool] = lambda client: False
        """Returns whether the client's gateway was revoked or lost."""
        self._full = LimitedLog(log)
        self._unread = LimitedLog(log)
        descriptors, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        self._capacity = min(limits.MAX_CONNECTIONS, descriptors // 2) if descriptors > 0 else limits.MAX_CONNECTIONS

    @property
    def busy_connections(self) -> int:
        """The number of connections that are serving a request."""
        return sum(connection.idle_since is None for connection in self._connections)

    async def serve(self, accepted: socket.socket, client: AcceptedClient, offers: Offers) -> None:
        """Serves a connection until it ends."""
        try:
            if not self._make_space(client):
                raise ConnectionRefusedError("this worker has too many connections")
            stream = TlsStream(self._context_for(offers.usual))
            await asyncio.get_running_loop().connect_accepted_socket(lambda: stream, accepted)
        except OSError as error:
            log.debug(
                "an HTTPS connection from %s was not served: %s",
                client.address,
                error,
                extra=fields(address=client.address),
            )
            accepted.close()
            self._host.ended_without_login(client)
            return
        connection = HttpConnection(
            stream,
            client,
            self._handle,
            self.timings,
            partial(self._host.ended_without_login, client),
            self._report_discard_limit,
            self._host.left_during_login,
        )
        if self._is_draining:
            connection.close_when_idle()
        if self.is_cut(client):
            connection.abort()
        self._connections.add(connection)
        try:
            await connection.serve(partial(self._handshake, stream, client, offers))
        finally:
            self._connections.discard(connection)

    def drain(self) -> None:
        """Closes each connection once it has answered its current request."""
        self._is_draining = True
        for connection in list(self._connections):
            connection.close_when_idle()

    def end_idle(self, is_meant: Callable[[AcceptedClient], bool]) -> int:
        """Closes the connections of these clients after their current request, and returns their number."""
        meant = [connection for connection in self._connections if is_meant(connection.client)]
        for connection in meant:
            connection.close_when_idle()
        return len(meant)

    def end_cut(self) -> None:
        """Ends the connections for which `is_cut` has become true, even during a request."""
        for connection in list(self._connections):
            if self.is_cut(connection.client):
                connection.abort()

    def kill_half_open(self, numbers: list[int]) -> None:
        """Ends those of the given connections that are not serving a request."""
        for connection in list(self._connections):
            if connection.idle_since is not None and connection.client.number in numbers:
                connection.abort()

    def _report_discard_limit(self, request: HttpRequest, limit: str) -> None:
        """The client sees only a broken connection, so the administrator must be able to find the cause."""
        address = request.client.address
        if request.status == 401 and "authorization" not in request.headers:
            reason = f"an upload without credentials {limit}; the client must send them with its first request"
            self._host.spawn(self._record(ReportUnreadChallenge(address, reason)))
        else:
            reason = f"the body of a refused request {limit}, so the client may not have read status {request.status}"
        self._unread.say(
            "closed the HTTPS connection from %s (%.80r): %s",
            address,
            request.client.software,
            reason,
            extra=fields(address=address),
        )

    async def _record(self, report: ReportUnreadChallenge) -> None:
        with suppress(RaftmftError):
            await self._host.ask(report)

    def _make_space(self, client: AcceptedClient) -> bool:
        """Returns whether there is space for another connection, after closing one if necessary.

        Anyone can keep a connection busy with a slow anonymous request, so only authenticated requests are spared.
        """
        if len(self._connections) < self._capacity:
            return True
        candidates = [connection for connection in self._connections if not connection.is_authenticated]
        if not candidates:
            self._full.say(
                "refused %s: this worker is serving its maximum of %d HTTPS requests",
                client.address,
                self._capacity,
                extra=fields(address=client.address),
            )
            return False
        counts = Counter(connection.client_host for connection in candidates)
        chosen = min(
            candidates, key=lambda one: (-counts[one.client_host], one.idle_since or math.inf, one.client.number)
        )
        self._connections.discard(chosen)
        chosen.abort()
        return True

    async def _handshake(self, stream: TlsStream, client: AcceptedClient, offers: Offers, deadline: float) -> None:
        async def widen() -> ssl.SSLContext:
            return self._context_for(await offers.widen())

        async def answer_challenge() -> ssl.SSLContext | None:
            with suppress(RaftmftError):
                digests.update(await self._host.ask(GetAcmeChallenges()))
            return challenge_context(digests) if digests else None

        digests: dict[str, bytes] = {}
        try:
            await stream.handshake(deadline, on_mismatch=widen, on_acme=answer_challenge)
        except ConnectionLost as error:
            tls_failures.log_handshake(tls_failures.HTTPS, client.address, stream, error, offers.widest)
            raise
        if digests:
            raise ConnectionLost("an ACME challenge was answered, which ends the connection")


def server_context(offer: Offer) -> ssl.SSLContext:
    """Returns a new context for HTTP/1.1. Raises OSError."""
    context = base_context(offer)
    context.set_alpn_protocols(["http/1.1"])
    return context
