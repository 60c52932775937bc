"""Reads the heads and bodies of requests from a connection, within the limits on size and time."""

from __future__ import annotations

import asyncio
import re
import time

import h11

from raftmft.files.limits import MAX_DATA
from raftmft.protocols.https.http import limits
from raftmft.protocols.https.http.heads import Head
from raftmft.protocols.https.http.responses import HttpError
from raftmft.protocols.tls import RECORD_BYTES, ConnectionLost, TlsStream, TooSlow

PIECE_BYTES = MAX_DATA // RECORD_BYTES * RECORD_BYTES
YIELD_EVERY_CHUNKS = 64
"""Parsing a body of tiny chunks lets other tasks run this often."""
_END_OF_HEAD = re.compile(rb"\n\r?\n")
_EMPTY = memoryview(b"")
_SCRATCH = memoryview(bytearray(RECORD_BYTES))
"""Shared by all connections, because each copies from it before it waits again."""


class BodyCut(ConnectionLost):
    """The body ended early, was malformed, or arrived too slowly. `error` is the answer for the client."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.error = HttpError(status, message)


class DiscardLimit(ConnectionLost):
    """The client was still sending a refused body at a limit, which the text names. The connection is still open."""


class Input:
    """The bytes that a connection receives. `buffered` is what has been decrypted but belongs to no request yet."""

    def __init__(self, stream: TlsStream, timings: limits.HttpTimings) -> None:
        self.stream = stream
        self.timings = timings
        self.buffered = bytearray()

    def try_fill(self) -> bool:
        """Adds what has already arrived, up to one record, to `buffered`. Returns whether there was anything."""
        size = self.stream.try_receive_into(_SCRATCH)
        self.buffered += _SCRATCH[:size]
        return size > 0

    async def fill(self, deadline: float) -> None:
        """Adds at least one byte to `buffered`. Raises ConnectionLost."""
        size = await self.stream.receive_into(_SCRATCH, deadline)
        if not size:
            raise ConnectionLost("the client closed the connection")
        self.buffered += _SCRATCH[:size]

    async def read_head(self, deadline: float) -> bytes:
        """Returns the next head with its empty line. Raises HttpError or ConnectionLost."""
        if not self.buffered:
            await self.fill(deadline)
        searched = 0
        while (end := _END_OF_HEAD.search(self.buffered, searched, limits.MAX_HEAD_BYTES)) is None:
            if len(self.buffered) >= limits.MAX_HEAD_BYTES:
                status = 431 if b"\n" in self.buffered[: limits.MAX_HEAD_BYTES] else 414
                raise HttpError(status, f"a request's line and headers may have at most {limits.MAX_HEAD_BYTES} bytes")
            searched = max(0, len(self.buffered) - 2)
            try:
                await self.fill(deadline)
            except TooSlow:
                limit_s = self.timings.head_limit_s
                raise HttpError(408, f"the headers did not arrive within {limit_s:g} seconds") from None
        head = bytes(self.buffered[: end.end()])
        del self.buffered[: len(head)]
        return head.lstrip(b"\r\n")  # RFC 9112, 2.2: some clients send an empty line after a body


class Body:
    """The body of one request. `left` is the number of unread bytes, or None until a chunked body has ended."""

    def __init__(self, source: Input, head: Head) -> None:
        self._input = source
        self._parser = head.parser
        self.left = head.content_length
        self._buffer = _EMPTY
        self._credit_s = self._input.timings.stall_limit_s
        self.trailers: dict[str, str] = {}
        self._chunks = 0
        self._piece_bytes = PIECE_BYTES
        self.deadline = float("inf")
        """A limit for the whole body, in addition to the minimum rate."""

    async def read(self) -> memoryview:
        """Returns up to MAX_DATA bytes that are valid until the next call, or none at the end. Raises BodyCut."""
        if self.left == 0:
            return _EMPTY
        try:
            if self._parser is not None:
                return await self._read_chunked(self._parser)
            assert self.left is not None
            piece = await self._receive(min(self.left, self._piece_bytes))
        except TooSlow:
            raise BodyCut(408, "the body of the request arrived too slowly") from None
        except h11.RemoteProtocolError:
            raise BodyCut(400, "the chunked body of the request is malformed") from None
        except ConnectionLost:
            raise BodyCut(400, "the connection ended before the body of the request was complete") from None
        self.left -= len(piece)
        if not self.left:
            self._input.stream.is_bulk = False
        return piece

    async def discard(self, *, is_expected: bool) -> None:
        """Reads the rest with the memory of an idle connection. Raises DiscardLimit or BodyCut.

        Unless it `is_expected`, the body must begin within LINGER_S.
        """
        self._buffer = _EMPTY
        self._piece_bytes = RECORD_BYTES
        self._input.stream.is_bulk = False
        too_large = f"was larger than {limits.MAX_DISCARDED_BYTES >> 30} GiB"
        is_hopeless = (self.left or 0) > limits.MAX_DISCARDED_BYTES
        timings = self._input.timings
        deadline = time.monotonic() + (timings.linger_s if is_hopeless else timings.discard_limit_s)
        self.deadline = deadline if is_expected else time.monotonic() + timings.linger_s
        cost = 0
        try:
            while piece := await self.read():
                self.deadline = deadline
                cost += len(piece) if self._parser is None else max(len(piece), limits.LEAST_CHUNK_COST_BYTES)
                if cost > limits.MAX_DISCARDED_BYTES:
                    raise DiscardLimit(too_large)
        except BodyCut as cut:
            if cost and cut.error.status == 408:
                raise DiscardLimit(too_large if is_hopeless else "took too long") from None
            raise

    async def _read_chunked(self, parser: h11.Connection) -> memoryview:
        while (event := parser.next_event()) is h11.NEED_DATA:
            parser.receive_data(await self._receive(self._piece_bytes))  # type: ignore[arg-type]
        self._chunks += 1
        if self._chunks % YIELD_EVERY_CHUNKS == 0:
            await asyncio.sleep(0)
        if isinstance(event, h11.Data):
            return memoryview(event.data)
        if isinstance(event, h11.EndOfMessage):
            for raw_name, raw_value in event.headers:
                name = raw_name.decode()
                value = raw_value.decode("latin-1")
                self.trailers[name] = f"{self.trailers[name]}, {value}" if name in self.trailers else value
        self._input.buffered[:0] = parser.trailing_data[0]
        self.left = 0
        self._input.stream.is_bulk = False
        return _EMPTY

    async def _receive(self, most: int) -> memoryview:
        buffered = self._input.buffered
        stream = self._input.stream
        if buffered:
            piece = memoryview(buffered[:most])
            del buffered[:most]
            return piece
        if len(self._buffer) < most:
            self._buffer = memoryview(bytearray(most))
            stream.is_bulk = most > RECORD_BYTES
        began = time.monotonic()
        size = await stream.receive_into(self._buffer[:most], min(self.deadline, began + self._credit_s))
        if not size:
            raise ConnectionLost("the client closed the connection")
        earned_s = size / limits.LEAST_BYTES_PER_S - (time.monotonic() - began)
        self._credit_s = min(self._input.timings.stall_limit_s, self._credit_s + earned_s)
        return self._buffer[:size]
