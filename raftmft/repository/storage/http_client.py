"""Sends HTTP requests to one server over pooled connections, with bounds on time and size.

It dials only checked addresses, follows no redirect and ignores proxy variables. A timeout for each read would not stop
a server that sends one byte a minute, so a request has a time budget instead: waiting uses it up, and each byte that is
transferred gives a little back.
"""

from __future__ import annotations

import http.client
import io
import socket
import ssl
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from email.message import Message
from typing import Any

from raftmft.repository.storage import base, network
from raftmft.repository.storage.base import Buffer, Pace, Resolve
from raftmft.repository.storage.network import PermanentError, TransientError
from raftmft.text.addresses import address_text

MIN_BYTES_PER_S = 4 << 10
MAX_IDLE_CONNECTIONS = 8
MAX_IDLE_S = 15.0
"""Servers close idle connections, usually after 20 s or more."""
MAX_ERROR_BYTES = 64 << 10
MAX_FRAMING_BYTES = 1 << 20
"""For the headers, interim responses, chunk sizes and trailers of one response."""


class ResponseTooLarge(Exception):
    """The body of a successful response exceeds the caller's limit."""


@dataclass(frozen=True, slots=True)
class Response:
    """A complete response. The body of an error is cut off after MAX_ERROR_BYTES."""

    status: int
    headers: Message
    body: bytes


class _Connection(io.RawIOBase):
    """A socket with a time budget and a byte budget, in the form that http.client reads responses from."""

    def __init__(self, sock: socket.socket) -> None:
        self.socket = sock
        self.idle_since_s = 0.0
        self._budget_s = 0.0
        self._allowed_bytes = 0

    def begin(self, max_body_bytes: int) -> None:
        self._budget_s = network.STALL_LIMIT_S
        self._allowed_bytes = max_body_bytes + MAX_FRAMING_BYTES

    def send(self, data: Buffer) -> None:
        view = memoryview(data)
        while view:
            view = view[self._timed(self.socket.send, view):]

    def readinto(self, buffer: Any) -> int:
        if self._allowed_bytes < 0:
            raise OSError("the response does not end")
        size = self._timed(self.socket.recv_into, buffer)
        self._allowed_bytes -= size
        return size

    def readable(self) -> bool:
        return True

    def makefile(self, mode: str) -> io.BufferedReader:
        return io.BufferedReader(self)

    def close(self) -> None:
        """Leaves the socket open for the next request, because http.client closes its file after each response."""

    def _timed(self, transfer: Callable[[Any], int], buffer: Any) -> int:
        if self._budget_s <= 0:
            raise TimeoutError
        self.socket.settimeout(self._budget_s)
        began_s = time.monotonic()
        size = transfer(buffer)
        balance_s = size / MIN_BYTES_PER_S - (time.monotonic() - began_s)
        self._budget_s = min(self._budget_s + balance_s, network.STALL_LIMIT_S)
        return size


class HttpClient:
    """A thread-safe client. Without a TLS `context`, it speaks plain HTTP."""

    def __init__(self, host: str, port: int, context: ssl.SSLContext | None, resolve: Resolve | None,
                 pace: Pace) -> None:
        self._host, self._port = host, port
        self._context = context
        self._resolve = resolve
        self._pace = pace
        self._lock = threading.Lock()
        self._idle: list[_Connection] = []

    def request(self, method: str, target: str, headers: Mapping[str, str], body: Buffer, max_bytes: int) -> Response:
        """Sends one request. Raises TransientError, PermanentError or ResponseTooLarge."""
        lines = [f"{method} {target} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items()), "", ""]
        server = address_text(self._host, self._port)
        try:
            return self._exchange(self._take() or self._connect(), method, "\r\n".join(lines).encode(), body, max_bytes)
        except ssl.SSLCertVerificationError as error:
            raise PermanentError(f"the certificate of {server} is not trusted ({error.verify_message.rstrip('.')}); "
                                 "check the host name, or give --s3-ca-file") from None
        except TimeoutError:
            raise TransientError(f"{server} does not answer, or is too slow") from None
        except (OSError, http.client.IncompleteRead) as error:
            is_cut = isinstance(error, http.client.HTTPException | BrokenPipeError | ConnectionResetError)
            reason = "the connection was lost" if is_cut else network.reason_of(error)
            raise TransientError(f"{server}: {reason}") from None
        except http.client.HTTPException:
            raise TransientError(f"{server} does not answer in HTTP") from None

    def close(self) -> None:
        """Closes the idle connections."""
        with self._lock:
            while self._idle:
                self._idle.pop().socket.close()

    def _take(self) -> _Connection | None:
        with self._lock:
            while self._idle:
                connection = self._idle.pop()
                if time.monotonic() - connection.idle_since_s < MAX_IDLE_S:
                    return connection
                connection.socket.close()
        return None

    def _release(self, connection: _Connection, is_reusable: bool) -> None:
        connection.idle_since_s = time.monotonic()
        with self._lock:
            if is_reusable and len(self._idle) < MAX_IDLE_CONNECTIONS:
                self._idle.append(connection)
            else:
                connection.socket.close()

    def _connect(self) -> _Connection:
        *others, last = network.addresses_of(self._host, self._port, self._resolve)
        for address in others:
            with suppress(OSError):
                return self._connect_to(address)
        return self._connect_to(last)

    def _connect_to(self, address: str) -> _Connection:
        sock = socket.create_connection((address, self._port), network.CONNECT_LIMIT_S)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if self._context is None:
            return _Connection(sock)
        try:
            return _Connection(self._context.wrap_socket(sock, server_hostname=self._host))
        except ssl.SSLError as error:
            if error.reason in ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE"):
                raise PermanentError(f"{address_text(self._host, self._port)} does not use TLS; check the port, or "
                                     "write http://") from None
            raise

    def _exchange(self, connection: _Connection, method: str, head: bytes, body: Buffer, max_bytes: int) -> Response:
        is_reusable = False
        try:
            connection.begin(max_bytes)
            is_sent = self._send(connection, head, body)
            readable: Any = connection
            with http.client.HTTPResponse(readable, method=method) as response:
                response.begin()
                if response.status >= 300:
                    content = response.read(MAX_ERROR_BYTES)
                elif is_sent:
                    content = self._read(response, max_bytes)
                else:
                    raise BrokenPipeError
                is_reusable = is_sent and not response.will_close and (response.isclosed() or response.length == 0)
                return Response(response.status, response.headers, content)
        finally:
            self._release(connection, is_reusable)

    def _send(self, connection: _Connection, head: bytes, body: Buffer) -> bool:
        """Returns False if the server closed the connection first. It may have sent the reason before that."""
        try:
            connection.send(head)
            for piece in base.pieces(body):
                self._pace(len(piece))
                connection.send(piece)
        except (ConnectionError, ssl.SSLEOFError):
            return False
        return True

    def _read(self, response: http.client.HTTPResponse, max_bytes: int) -> bytes:
        if (response.length or 0) > max_bytes:
            raise ResponseTooLarge
        content = io.BytesIO()
        while not response.isclosed() and response.length != 0:
            if response.length:
                self._pace(min(base.PIECE_BYTES, response.length))
            piece = response.read(base.PIECE_BYTES)
            if response.length is None:  # the size of the piece was not known before
                self._pace(len(piece))
            content.write(piece)
            if content.tell() > max_bytes:
                raise ResponseTooLarge
        if response.length:
            raise http.client.IncompleteRead(b"")
        return content.getvalue()
