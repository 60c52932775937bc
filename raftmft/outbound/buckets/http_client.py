"""Sends HTTP requests to one server over pooled connections, with bounds on time and size.

It dials only checked addresses, follows no redirect and ignores proxy variables. Each request has a time budget
(outbound/timed_socket.py).
"""

from __future__ import annotations

import http.client
import io
import socket
import ssl
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from email.message import Message
from itertools import chain, pairwise
from typing import Any

from raftmft.immutable import immutable
from raftmft.outbound import network
from raftmft.outbound.network import Buffer, Pace, TransientError
from raftmft.outbound.timed_socket import TimedSocket
from raftmft.text.addresses import address_text

MAX_IDLE_CONNECTIONS = 34
MAX_IDLE_S = 15.0
"""Servers close idle connections, usually after 20 s or more."""
MAX_ERROR_BYTES = 64 << 10
MAX_FRAMING_BYTES = 1 << 20
"""For the headers, interim responses, chunk sizes and trailers of one response."""


class NotHttp(TransientError):
    """The server answers in another protocol."""


class ResponseTooLarge(Exception):
    """The body of a successful response exceeds the caller's limit."""

    def __init__(self, headers: Message) -> None:
        super().__init__()
        self.headers = headers


@immutable
class Limits:
    """The largest body of a successful response, and the request's time budget if it is not the usual one."""

    body_bytes: int
    stall_s: float | None = None
    allows_early_reply: bool = False
    """Whether a successful response is returned although the server has not taken the whole request."""


@immutable
class Response:
    """A complete response. The body of an error is cut off after MAX_ERROR_BYTES."""

    status: int
    headers: Message
    body: bytes
    is_early: bool = False


class HttpClient:
    """A thread-safe client. `dial` returns a new connection, after the TLS handshake if there is one."""

    def __init__(
        self, host: str, port: int, dial: Callable[[], socket.socket], pace: Pace, stall_limit_s: float
    ) -> None:
        self._server = address_text(host, port)
        self._dial = dial
        self._pace = pace
        self._stall_limit_s = stall_limit_s
        self._lock = threading.Lock()
        self._idle: list[tuple[TimedSocket, float]] = []

    def request(
        self,
        method: str,
        target: str,
        headers: Mapping[str, str],
        body: Buffer | Iterator[Buffer],
        limits: Limits,
        before_last_piece: Callable[[], None] | None = None,
    ) -> Response:
        """Sends one request. Raises TransientError, ResponseTooLarge, and whatever `dial` raises except OSError.

        The server cannot have carried out the request before `before_last_piece` has returned.
        """
        lines = [f"{method} {target} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items()), "", ""]
        server = self._server
        try:
            connection = self._take() or TimedSocket(self._dial(), self._stall_limit_s)
            is_reusable = False
            try:
                connection.begin(limits.body_bytes + MAX_FRAMING_BYTES, limits.stall_s)
                is_sent = self._send(connection, "\r\n".join(lines).encode(), body, before_last_piece)
                response, is_reusable = self._receive(connection, method, is_sent, limits)
                return response
            finally:
                self._release(connection, is_reusable)
        except TimeoutError:
            raise TransientError(f"{server} does not answer, or is too slow") from None
        except (OSError, http.client.IncompleteRead) as error:
            is_cut = isinstance(error, http.client.HTTPException | BrokenPipeError | ConnectionResetError)
            reason = "the connection was lost" if is_cut else network.reason_of(error)
            raise TransientError(f"{server}: {reason}") from None
        except http.client.HTTPException:
            raise NotHttp(f"{server} does not answer in HTTP") from None

    def close(self) -> None:
        """Closes the idle connections."""
        with self._lock:
            while self._idle:
                self._idle.pop()[0].socket.close()

    def _take(self) -> TimedSocket | None:
        with self._lock:
            while self._idle:
                connection, idle_since_s = self._idle.pop()
                if time.monotonic() - idle_since_s < MAX_IDLE_S:
                    return connection
                connection.socket.close()
        return None

    def _release(self, connection: TimedSocket, is_reusable: bool) -> None:
        with self._lock:
            if is_reusable and len(self._idle) < MAX_IDLE_CONNECTIONS:
                self._idle.append((connection, time.monotonic()))
            else:
                connection.socket.close()

    def _send(
        self,
        connection: TimedSocket,
        head: bytes,
        body: Buffer | Iterator[Buffer],
        before_last_piece: Callable[[], None] | None,
    ) -> bool:
        """Returns False if the server closed the connection first. It may have sent the reason before that."""
        pieces = body if isinstance(body, Iterator) else network.pieces(body)
        end = bytearray()
        try:
            for piece, following in pairwise(chain([head], pieces, [end])):
                if piece is not head:
                    self._pace(len(piece))
                if following is end and before_last_piece:
                    before_last_piece()
                connection.sendall(piece)
        except ConnectionError, ssl.SSLEOFError:
            return False
        return True

    def _receive(self, connection: TimedSocket, method: str, is_sent: bool, limits: Limits) -> tuple[Response, bool]:
        """Returns the response, and whether the connection can carry another request."""
        readable: Any = connection
        with http.client.HTTPResponse(readable, method=method) as response:
            response.begin()
            while response.status in (102, 103):  # of the interim responses, http.client skips only 100
                response.headers = None  # type: ignore[assignment]
                response.begin()
            if response.status >= 300:
                content = response.read(MAX_ERROR_BYTES)
            elif is_sent or limits.allows_early_reply:
                content = self._read(response, limits.body_bytes)
            else:
                raise BrokenPipeError
            is_reusable = is_sent and not response.will_close and (response.isclosed() or response.length == 0)
            return Response(response.status, response.headers, content, not is_sent), is_reusable

    def _read(self, response: http.client.HTTPResponse, max_bytes: int) -> bytes:
        if (response.length or 0) > max_bytes:
            raise ResponseTooLarge(response.headers)
        content = io.BytesIO()
        while not response.isclosed() and response.length != 0:
            if response.length:
                self._pace(min(network.PIECE_BYTES, response.length))
            piece = response.read(network.PIECE_BYTES)
            if response.length is None:  # the size of the piece was not known before
                self._pace(len(piece))
            content.write(piece)
            if content.tell() > max_bytes:
                raise ResponseTooLarge(response.headers)
        if response.length:
            raise http.client.IncompleteRead(b"")
        return content.getvalue()
