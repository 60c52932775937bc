"""Sends the body of a response, and finds out whether the client has received it.

HTTP has no acknowledgement of a download, but a rule may delete a file once it was downloaded. The server therefore
infers delivery from what the client does after the last byte:

- It sends another request. It must have read this response first.
- It closes the connection, and no reset follows. The client's kernel sends a reset if data is left unread.
- It keeps the connection open, and its TCP has acknowledged everything. The rest may still be in its receive buffer, so
  the server first waits as long as a slow program needs to read that. A browser reads without delay.

Behind a proxy or a relaying member, the acknowledgment is not the client's, and megabytes may still be on their way.
The first two signs pass through a TCP proxy, so the server waits much longer for one of them. Silence still counts in
the end, because a client that has the file may keep its connection open indefinitely. The last response of a connection
gets no longer wait, because its client may itself be waiting for the server to close.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress

from raftmft.protocols.https.http import limits
from raftmft.protocols.https.http.bodies import Input
from raftmft.protocols.tls import RECORD_BYTES, ConnectionLost, TooSlow

BROWSER_QUIET_S = 1.0
STALL_BYTES = int(limits.STALL_LIMIT_S * limits.LEAST_BYTES_PER_S)
SLOW_READER_BYTES_PER_S = 16 << 10


class HttpReply:
    """A response whose body is being sent. All methods but `is_delivered` raise ConnectionLost.

    `length` is None if it is not known. The head is sent together with the first bytes of the body.
    """

    def __init__(
        self,
        source: Input,
        head: bytes,
        length: int | None,
        *,
        is_chunked: bool,
        has_body: bool,
        is_for_browser: bool,
        is_last: bool,
        is_proxied: Callable[[], bool],
    ) -> None:
        self._input = source
        self._stream = source.stream
        self._head = head
        self._length = length
        self._is_chunked = is_chunked
        self._has_body = has_body
        self._is_for_browser = is_for_browser
        self._is_last = is_last
        self._is_proxied = is_proxied
        self._timings = source.timings
        stall_s = source.timings.stall_limit_s
        self._patience = stall_s, STALL_BYTES
        self._sent = 0
        self._is_pipelined = self._is_interrupted = False
        self._evidence_wait: asyncio.Timeout | None = None
        self.is_finished = False
        self.was_delivered = False
        """The last result of `is_delivered`."""

    async def write(self, data: bytes | bytearray | memoryview) -> None:
        """Sends a part of the body. The caller may reuse its buffer afterwards."""
        if not data or not self._has_body:
            return
        self._sent += len(data)
        assert self._length is None or self._sent <= self._length, "the body is longer than its Content-Length"
        before, after = (self._head + b"%x\r\n" % len(data), b"\r\n") if self._is_chunked else (self._head, b"")
        self._head = b""
        if self._sent == self._length:
            self._note_pipelining()
        if len(data) < RECORD_BYTES:
            self._stream.write(b"".join((before, data, after)))
        else:
            self._stream.write(before)
            self._stream.write(memoryview(data))
            self._stream.write(after)
        await self._stream.drain(*self._patience)

    async def finish(self) -> None:
        """Ends the body. If a handler returns without this, the connection is cut, so that the client sees an error."""
        if self.is_finished:
            return
        assert self._length in (None, self._sent) or not self._has_body, "the body is shorter than its Content-Length"
        if rest := self._head + (b"0\r\n\r\n" if self._is_chunked and self._has_body else b""):
            self._note_pipelining()
            self._stream.write(rest)
        self._head = b""
        self.is_finished = True
        await self._stream.drain(*self._patience)

    async def is_delivered(self) -> bool:
        """Waits for evidence that the client has read the finished response, and returns whether there is any."""
        try:
            async with asyncio.timeout(None) as self._evidence_wait:
                self.was_delivered = await self._await_evidence()
        except TimeoutError:
            self.was_delivered = False
        finally:
            self._evidence_wait = None
        return self.was_delivered

    def stop_waiting(self) -> None:
        """Makes `is_delivered` return False instead of waiting, now or later. The connection stays usable."""
        if self._evidence_wait is not None and not self._is_interrupted:
            self._evidence_wait.reschedule(0)
        self._is_interrupted = True

    async def _await_evidence(self) -> bool:
        if not self.is_finished or self._is_interrupted:
            return False
        direct_s = BROWSER_QUIET_S if self._is_for_browser else self._timings.most_quiet_s
        quiet_s = min(
            self._timings.proxied_quiet_s if not self._is_last and self._is_proxied() else direct_s,
            self._timings.least_quiet_s + self._sent / SLOW_READER_BYTES_PER_S,
        )
        try:
            while True:
                was_acknowledged = not self._stream.unacknowledged_bytes()
                with suppress(TooSlow):
                    if await self._has_next_request(time.monotonic() + quiet_s):
                        return True
                    was_acknowledged = True  # the client has closed its direction
                await self._stream.wait_until_acknowledged(*self._patience)
                if was_acknowledged:  # once the client has left, a proxy may acknowledge the rest only to discard it
                    return not (self._stream.has_closed_early and self._is_proxied())
        except ConnectionLost:
            return False

    async def _has_next_request(self, deadline: float) -> bool:
        """Waits for another request, or returns False when the client closes its direction. Raises TooSlow."""
        while self._is_pipelined or not (self._input.buffered or self._input.try_fill()):
            if len(self._input.buffered) > limits.MAX_HEAD_BYTES or not await self._stream.wait_for_input(deadline):
                return False
            if self._is_pipelined:
                self._input.try_fill()
        return True

    def _note_pipelining(self) -> None:
        """Before the last byte is sent: a request that has already arrived proves nothing about this response."""
        self._is_pipelined = bool(self._input.buffered) or self._input.try_fill()
