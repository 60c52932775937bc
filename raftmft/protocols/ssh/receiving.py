"""Reads the socket of an SSH connection in large blocks, and with few wake-ups.

All connections of a worker read into one buffer, so each must process or copy its input before it returns.

A WRITE of 255 KiB arrives in eight SSH packets, and nothing can be done before the last one. While the rest of a large
request is known to be missing, the kernel is therefore asked not to report less input than that (SO_RCVLOWAT). This
never delays the request itself. If the client interrupts it, for a key exchange for example, its other packets wait for
at most MAX_DELAY_S.
"""

from __future__ import annotations

import asyncio
import socket
from contextlib import suppress
from typing import Protocol, cast

READ_BYTES = 511 << 10
"""Enough for two of the largest WRITEs."""
HEADROOM_BYTES = 64 << 10
"""The space before the new input, into which the beginning of an incomplete packet is copied."""
LEAST_AWAITED_BYTES = 48 << 10
"""Less than this usually arrives in one piece anyway."""
MAX_DELAY_S = 0.05

_BUFFER = memoryview(bytearray(HEADROOM_BYTES + READ_BYTES))
_NEW_INPUT = _BUFFER[HEADROOM_BYTES:]


class Consumer(Protocol):
    """What a receiver needs from its connection."""

    @property
    def unparsed(self) -> bytes:
        """The earlier input that is not processed yet."""

    def process_input(self, data: memoryview) -> int:
        """Processes `unparsed` followed by new input. Returns how many more bytes the client is known to be sending."""


class Receiver(asyncio.BufferedProtocol):
    """Takes over the input of a transport. All other events still go to the transport's previous protocol."""

    def __init__(
        self, transport: asyncio.BaseTransport, consumer: Consumer, *, max_delay_s: float = MAX_DELAY_S
    ) -> None:
        self._transport = transport
        self._consumer = consumer
        self.max_delay_s = max_delay_s
        self._protocol = cast(asyncio.Protocol, transport.get_protocol())
        self._awaited_bytes = 1
        self._is_timer_set = False

    def get_buffer(self, sizehint: int) -> memoryview:
        """Returns the buffer to read into."""
        return _NEW_INPUT

    def buffer_updated(self, nbytes: int) -> None:
        """Passes the input to the consumer."""
        unparsed = self._consumer.unparsed
        start = HEADROOM_BYTES - len(unparsed)
        if start >= 0:
            _BUFFER[start:HEADROOM_BYTES] = unparsed
            data = _BUFFER[start : HEADROOM_BYTES + nbytes]
        else:
            data = memoryview(unparsed + _NEW_INPUT[:nbytes])
        expected_bytes = self._consumer.process_input(data)
        if expected_bytes >= LEAST_AWAITED_BYTES and nbytes < READ_BYTES:
            self._wake_at(expected_bytes)
            if not self._is_timer_set:
                self._is_timer_set = True
                asyncio.get_running_loop().call_later(self.max_delay_s, self._end_delay)
        elif self._awaited_bytes > 1:
            self._wake_at(1)

    def eof_received(self) -> bool | None:
        """Passes on the end of input."""
        return self._protocol.eof_received()

    def connection_lost(self, exc: Exception | None) -> None:
        """Passes on the end of the connection."""
        self._protocol.connection_lost(exc)

    def pause_writing(self) -> None:
        """Passes on that the send buffer is full."""
        self._protocol.pause_writing()

    def resume_writing(self) -> None:
        """Passes on that the send buffer has drained."""
        self._protocol.resume_writing()

    def _end_delay(self) -> None:
        self._is_timer_set = False
        self._wake_at(1)

    def _wake_at(self, size: int) -> None:
        if size != self._awaited_bytes and not self._transport.is_closing():
            self._awaited_bytes = size
            with suppress(OSError):  # a sandbox may lack the option, which only saves time
                self._transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, size)
