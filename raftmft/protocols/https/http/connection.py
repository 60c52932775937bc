"""Serves the requests of one connection, one after another."""

from __future__ import annotations

import asyncio
import logging
import time
import traceback
from collections.abc import Awaitable, Callable
from contextlib import suppress

from raftmft.logs.lines import fields
from raftmft.logs.rate_limit import LimitedLog
from raftmft.protocols.host import AcceptedClient
from raftmft.protocols.https.http import limits
from raftmft.protocols.https.http.bodies import BodyCut, DiscardLimit, Input
from raftmft.protocols.https.http.heads import parse_head
from raftmft.protocols.https.http.messages import HttpError, HttpRequest, Response
from raftmft.protocols.https.http.responses import encode_head
from raftmft.protocols.https.http.routing import Handler
from raftmft.protocols.tls import ConnectionLost, NotTls, TlsStream
from raftmft.wire.client_guesses import Guess

log = logging.getLogger(__name__)
_bugs = LimitedLog(log, logging.ERROR)

_USE_TLS = HttpError(400, "this port speaks HTTPS; use an address that begins with https://")


class HttpConnection:
    """One client's connection. `on_first_request` is called once, at the latest when the connection ends.

    `on_discard_limit` gets a request whose client has probably not read the response, and the text of DiscardLimit.
    `on_left` is called if the client disconnects during a request that is not authenticated yet.
    """

    def __init__(
        self,
        stream: TlsStream,
        client: AcceptedClient,
        handle: Handler,
        timings: limits.HttpTimings,
        on_first_request: Callable[[], None],
        on_discard_limit: Callable[[HttpRequest, str], None] = lambda *_: None,
        on_left: Callable[[AcceptedClient], None] = lambda _: None,
    ) -> None:
        self._stream = stream
        self._input = Input(stream, timings)
        self._handle = handle
        self.client = self._last_client = client
        self._on_discard_limit = on_discard_limit
        self._on_first_request: Callable[[], None] | None = on_first_request
        self._request: HttpRequest | None = None
        self._is_closing = False
        self.idle_since: float | None = time.monotonic()
        """When it began to wait for a request or for its end, or None while it serves a request."""
        self._on_left = on_left
        stream.on_lost = self._lost
        stream.on_fin = self._report_leaving
        stream.is_new_client = True

    @property
    def client_host(self) -> str:
        """The host of the latest request's client. Behind a reverse proxy, it can change with each request."""
        return (self._last_client if self._request is None else self._request.client).address.rpartition(":")[0]

    @property
    def is_authenticated(self) -> bool:
        """Whether it is serving a request whose credential was accepted."""
        return self._request is not None and self._request.is_authenticated

    async def serve(self, handshake: Callable[[float], Awaitable[None]]) -> None:
        """Serves requests until the connection has ended. `handshake` performs the TLS handshake by a deadline."""
        try:
            try:
                await self._serve_requests(handshake)
            except NotTls:
                self._stream.write_plain(_last_response(_USE_TLS.response()))
            except HttpError as error:
                with suppress(ConnectionLost):
                    self._stream.write(_last_response(error.response()))
            except ConnectionLost as error:
                log.debug(
                    "the HTTPS connection from %s ended: %s",
                    self.client.address,
                    error,
                    extra=fields(address=self.client.address),
                )
            self._report_first_request()
            await self._stream.close(self._input.timings.linger_s)
        finally:
            self._report_first_request()
            self._stream.abort()

    def close_when_idle(self) -> None:
        """Ends the connection after the current request. A new connection may still send its first request."""
        self._is_closing = True
        if self._request is not None:
            self._request.is_last = True
        elif self._on_first_request is None:
            self._stream.abort()

    def abort(self) -> None:
        """Ends the connection now."""
        self._stream.abort()

    async def _serve_requests(self, handshake: Callable[[float], Awaitable[None]]) -> None:
        deadline = time.monotonic() + min(self.client.limit_s, self._input.timings.head_limit_s)
        await handshake(deadline)
        while True:
            request = HttpRequest(self._input, parse_head(await self._input.read_head(deadline)), self.client)
            request.is_last |= self._is_closing
            request.is_first = self._on_first_request is not None
            self._report_first_request()
            self._request = request
            self.idle_since = None
            try:
                await self._answer(request)
            finally:
                self._request = None
                self.idle_since = time.monotonic()
                self._last_client = request.client
            try:
                await request.skip_body()
            except DiscardLimit as limit:
                self._on_discard_limit(request, str(limit))
                raise
            if request.is_last:
                return
            if self._stream.has_backlog and not request.is_authenticated:  # otherwise, unread responses would pile up
                await self._stream.wait_until_acknowledged(self._input.timings.stall_limit_s, limits.LEAST_BYTES_PER_S)
            if self._input.buffered:
                await asyncio.sleep(0)  # a client that sends many requests at once must not keep others waiting
            else:
                await self._input.fill(time.monotonic() + limits.IDLE_LIMIT_S)
            deadline = time.monotonic() + self._input.timings.head_limit_s

    async def _answer(self, request: HttpRequest) -> None:
        try:
            error = await self._run_handler(request)
            if error is not None and request.reply is None:
                if error.status == 401 and _needs_late_challenge(request):
                    await self._skip_body_first(request)
                await _send(request, error.response())
            if request.reply is None or not request.reply.is_finished:
                raise ConnectionLost("the response could not be completed")
            if request.is_last:
                await self._stream.wait_until_acknowledged(self._input.timings.stall_limit_s, limits.LEAST_BYTES_PER_S)
        except ConnectionLost:
            self._stream.abort()  # without close_notify, which could make a truncated body look complete
            raise

    async def _skip_body_first(self, request: HttpRequest) -> None:
        self.idle_since = time.monotonic()  # as for any refused body, a drain does not wait for it
        try:
            await request.skip_body()
        except BodyCut, DiscardLimit:
            request.abandon_body()

    async def _run_handler(self, request: HttpRequest) -> HttpError | None:
        """Sends the handler's response, or returns the error to send instead."""
        try:
            response = await self._handle(request)
            if request.reply is None:
                assert response is not None, "the handler did not respond"
                await _send(request, response)
            return None
        except HttpError as error:
            return error
        except BodyCut as cut:
            return cut.error
        except ConnectionLost:
            raise
        except Exception:
            _bugs.say(
                "could not serve %s %s: %s",
                request.method,
                request.route,
                traceback.format_exc(),
                extra=fields(address=self.client.address),
            )
            request.is_last = True
            return HttpError(500, "an internal error occurred; the server's log has the details", "internal")

    def _report_first_request(self) -> None:
        report = self._on_first_request
        self._on_first_request = None
        if report is not None:
            report()

    def _report_leaving(self) -> None:
        if self._request is not None and not self._request.is_authenticated and self._request.reply is None:
            self._on_left(self.client)

    def _lost(self) -> None:
        self._report_leaving()
        if self._request is not None:
            self._request.connection_lost()


def _needs_late_challenge(request: HttpRequest) -> bool:
    """Returns whether the client may be Mono, which can fail if a challenge arrives while it is sending the body.

    Mono sends no User-Agent, and does not wait for the 100 Continue that it asks for. .NET Framework does wait, and
    differs only in writing "Keep-Alive". A proxy that has removed Expect has told any client to send the body.
    """
    headers = request.headers
    if "authorization" in headers or not Guess.NEEDS_LATE_CHALLENGE.applies_to(request.client.software):
        return False
    if not 0 < (request.content_length or 0) <= limits.MAX_DISCARDED_BYTES:
        return False
    return headers.get("connection") == "keep-alive" if "expect" in headers else "x-forwarded-for" in headers


async def _send(request: HttpRequest, response: Response) -> None:
    reply = await request.respond(response.status, response.headers, len(response.body))
    await reply.write(response.body)
    await reply.finish()


def _last_response(response: Response) -> bytes:
    framing = ["connection: close", f"content-length: {len(response.body)}"]
    return encode_head(response.status, response.headers, framing) + response.body
