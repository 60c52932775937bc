"""What a handler works with: the request, and the types of its answer.

A handler returns a Response, raises HttpError, or streams a body through `HttpRequest.respond` and returns None. It is
never cancelled. If the connection ends, reading and writing raise ConnectionLost.
"""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable
from functools import cached_property

from raftmft.core.identity.credentials.bans import parse_host
from raftmft.protocols.host import AcceptedClient
from raftmft.protocols.https.http import limits
from raftmft.protocols.https.http.bodies import Body, BodyCut, Input
from raftmft.protocols.https.http.fields import read_record
from raftmft.protocols.https.http.heads import Head, checked_path, parse_query
from raftmft.protocols.https.http.replies import HttpReply
from raftmft.protocols.https.http.responses import Headers, HttpError, Response, encode_head, has_body, json_response
from raftmft.protocols.tls import ConnectionLost, TooSlow

__all__ = [
    "CLIENT_HEADER",
    "BodyCut",
    "ConnectionLost",
    "Headers",
    "HttpError",
    "HttpReply",
    "HttpRequest",
    "Response",
    "json_response",
]

CLIENT_HEADER = "x-raftmft-client"
"""The web client sends this with each request. Another origin cannot, because this port allows no CORS requests."""


class HttpRequest:
    """One request. Header names are in lower case, and their values are decoded as Latin-1."""

    def __init__(self, source: Input, head: Head, client: AcceptedClient) -> None:
        self._input = source
        self._head = head
        self._body = Body(source, head)
        self.method = head.method
        self.path = head.path
        self.headers = head.headers
        self.content_length = head.content_length
        """None for a chunked body, and 0 if there is no body."""
        self.client = client._replace(software=head.headers.get("user-agent", ""))
        """Behind a trusted reverse proxy, ../proxies.py replaces the address with the forwarded one."""
        self._connected_from = client.address
        self.is_first = False
        """Whether it is the first request of its connection."""
        self.params: dict[str, str] = {}
        """The values of the route's {name} segments."""
        self.rest = b"/"
        """The decoded value of the route's final {path}."""
        self.route = ""
        """The pattern of the route. Log this instead of the path, which may contain a token."""
        self.is_safe = head.method in ("GET", "HEAD", "OPTIONS")
        """Whether the request changes nothing, for `check_same_origin`."""
        self.is_authenticated = False
        """Whether it has a session. Until then, its connection may be closed to make space for another."""
        self.reply: HttpReply | None = None
        self.status = 0
        """The status of the response, once it has begun."""
        self.reply_headers: dict[str, str] = {}
        """Added to the response, whichever handler sends it."""
        self.is_last = head.is_http_1_0 or "close" in head.headers.get("connection", "").lower()
        """Whether the connection ends after the response."""
        self._awaits_continue = head.headers.get("expect", "").lower() == "100-continue" and not head.is_http_1_0
        self._has_read = self._is_body_abandoned = False
        self.on_empty_body: Callable[[], Awaitable[None]] | None = None
        """Awaited by `read` if the body turns out to be empty. It may raise HttpError."""
        self._on_abort: list[Callable[[], None]] = []

    # --- the head ------------------------------------------------------------------------------------------------
    @cached_property
    def query_fields(self) -> list[tuple[str, str]]:
        """All fields of the query, in order. Bytes that are not UTF-8 are lone surrogates. Raises HttpError."""
        return parse_query(self._head.query)

    @cached_property
    def query(self) -> dict[str, str]:
        """The last value of each field of the query."""
        return dict(self.query_fields)

    def query_path(self, name: str) -> bytes:
        """Returns a required field of the query as a path, with the checks of `rest`. Raises HttpError."""
        if name not in self.query:
            raise HttpError(400, f"the parameter {name} is required", "invalid")
        return checked_path(self.query[name].encode("utf-8", "surrogateescape"))

    def cookie(self, name: str) -> str:
        """Returns the value of a cookie, or ""."""
        pairs = (pair.strip().partition("=") for pair in self.headers.get("cookie", "").split(";"))
        return next((value for key, _, value in pairs if key == name), "")

    @property
    def origin(self) -> str:
        """The scheme, host and port that the client asked for. The client chooses it, so never send it to others."""
        return "https://" + self.headers.get("host", "localhost")

    def check_same_origin(self) -> None:
        """Raises HttpError if another site could have made a browser send this request with its cookies."""
        headers = self.headers
        if "sec-fetch-site" in headers:
            is_foreign = headers["sec-fetch-site"] not in ("same-origin", "none")
        else:
            is_foreign = headers.get("origin", self.origin) != self.origin
        if is_foreign or not (self.is_safe or CLIENT_HEADER in headers):
            raise HttpError(
                403,
                "this request is accepted only from the web client; programs use Basic authentication or an API key",
                "permission",
            )

    # --- the body ------------------------------------------------------------------------------------------------
    async def read(self) -> memoryview:
        """Returns the next piece of the body, at most MAX_DATA bytes. It is valid until the next call.

        It is empty only when the whole body has arrived. Raises BodyCut.
        """
        is_beginning = not self._has_read
        self._has_read = True
        try:
            if self._awaits_continue and self.reply is None:
                self._awaits_continue = False
                await self._send_continue()
            piece = await self._body.read()
        except BodyCut:
            self.abandon_body()
            raise
        if is_beginning and not piece and self.on_empty_body is not None:
            await self.on_empty_body()
        return piece

    async def may_have_content(self) -> bool:
        """Returns whether a client may have spent content on this refused request. It can consume part of the body."""
        if self.content_length is not None or self._awaits_continue:
            return bool(self.content_length)
        self._body.deadline = time.monotonic() + self._input.timings.first_chunk_wait_s
        try:
            return bool(await self._body.read())
        except BodyCut:
            return True

    @property
    def trailers(self) -> dict[str, str]:
        """The fields after a chunked body, once that has been read."""
        return self._body.trailers

    @property
    def has_framing(self) -> bool:
        """Whether the request has a Content-Length or a chunked body. Otherwise, HTTP defines its body as empty."""
        return self.content_length != 0 or "content-length" in self.headers

    async def check_no_body_follows(self) -> None:
        """Raises HttpError if a request without framing has content nevertheless. Raises ConnectionLost."""
        if not self._awaits_continue and not self._input.buffered:
            try:
                await self._input.fill(time.monotonic() + limits.UNFRAMED_WAIT_S)
            except TooSlow:
                return
        self.is_last = True  # the content must not be read as the next request
        raise HttpError(411, "the request has content but no length; send Content-Length or a chunked body")

    async def read_all(self, most_bytes: int = limits.MAX_JSON_BYTES) -> bytes:
        """Returns a small body, which must arrive within HEAD_LIMIT_S. Raises HttpError or BodyCut."""
        self._body.deadline = time.monotonic() + self._input.timings.head_limit_s
        body = bytearray()
        while max(len(body), self.content_length or 0) <= most_bytes:
            if not (piece := await self.read()):
                return bytes(body)
            body += piece
        raise HttpError(413, f"the body of this request may have at most {most_bytes} bytes", "limit")

    async def json[Record](self, record: type[Record]) -> Record:
        """Reads the body into a dataclass (fields.py). Raises HttpError or BodyCut."""
        return read_record(record, await self.read_all())

    async def skip_body(self) -> None:
        """Reads what the handler has left of the body, so that the client gets to read the response.

        Raises DiscardLimit or BodyCut.
        """
        if self._body.left != 0 and not self._is_body_abandoned:
            await self._body.discard(is_expected=not self._awaits_continue)

    def abandon_body(self) -> None:
        """Ends the connection after the response, without waiting for the rest of the body."""
        self.is_last = self._is_body_abandoned = True

    async def _send_continue(self) -> None:
        try:
            self._input.stream.write(b"HTTP/1.1 100 Continue\r\n\r\n")
            await self._input.stream.drain(self._input.timings.head_limit_s, 1)
        except ConnectionLost:
            raise BodyCut(400, "the connection ended before the body of the request was sent") from None

    # --- the response --------------------------------------------------------------------------------------------
    @property
    def is_untouched(self) -> bool:
        """Whether nothing of the body was read and no response has begun, so that the handler can run again."""
        return not self._has_read and self.reply is None

    async def respond(self, status: int, headers: Headers, length: int | None = None) -> HttpReply:
        """Begins a response with a body of this length, or of an unknown one. For HEAD, the body is dropped."""
        assert self.reply is None, "the response has already begun"
        self.status = status
        unread = self._body.left
        if unread is None or unread > limits.MAX_SKIPPED_BYTES or (unread and self._awaits_continue):
            self.is_last = True
        is_chunked = length is None and not self._head.is_http_1_0
        framing = ["connection: close"] if self.is_last else []
        if has_body(status) and (is_chunked or length is not None):
            framing.append("transfer-encoding: chunked" if is_chunked else f"content-length: {length}")
        headers = {**self.reply_headers, **headers}
        self.reply = HttpReply(
            self._input,
            encode_head(status, headers, framing),
            length,
            is_chunked=is_chunked,
            has_body=has_body(status) and self._head.method != "HEAD",
            is_for_browser="sec-fetch-dest" in self.headers,
            is_last=self.is_last,
            is_proxied=self._is_proxied,
        )
        return self.reply

    def _is_proxied(self) -> bool:
        """Returns whether the socket leads to a load balancer or a relaying member instead of the client."""
        peer = parse_host(self._input.stream.peer_host)
        return peer is not None and peer != parse_host(self._connected_from)

    # --- ending --------------------------------------------------------------------------------------------------
    def abort(self) -> None:
        """Closes the connection."""
        self._input.stream.abort()

    def interrupt(self) -> None:
        """Ends this request early. That closes the connection, unless the kernel already has the whole response.

        Closing would then withhold nothing, but lose the next request, which a proxy may be sending for another user.
        """
        if self.reply is not None and self.reply.is_finished and not self._input.stream.has_backlog:
            self.reply.stop_waiting()
        else:
            self.abort()

    def on_abort(self, callback: Callable[[], None]) -> None:
        """Calls `callback` once if the connection is lost or aborted during this request, or at once if it was."""
        if self._input.stream.is_lost:
            callback()
        else:
            self._on_abort.append(callback)

    def connection_lost(self) -> None:
        """Runs the callbacks of `on_abort`. Only the connection calls this."""
        callbacks = self._on_abort
        self._on_abort = []
        for callback in callbacks:
            callback()
