"""Presents a channel as a byte stream, for a protocol that is not divided into packets.

Received bytes are buffered until they are read. Above MAX_UNREAD_BYTES, reading from the channel is paused, and the SSH
window stops the client. `write` waits while the client is not reading.
"""

from __future__ import annotations

import asyncio
import time

from raftmft.protocols.ssh.common.channel import Channel

MAX_UNREAD_BYTES = 1 << 20


class StreamClosed(Exception):
    """The channel was lost, or the client stopped sending although more data was expected."""


class ByteStream:
    """The byte stream of one channel. `is_clear` is set while the SSH connection can send."""

    def __init__(self, channel: Channel, is_clear: asyncio.Event) -> None:
        self._channel = channel
        self._clear = is_clear
        self._unread = bytearray()
        self._arrived = asyncio.Event()
        self._may_send = asyncio.Event()
        self._may_send.set()
        self._is_paused = self._is_ending = self.is_lost = False
        self.heard_s = time.monotonic()
        """The monotonic time at which data last arrived."""

    # --- from the channel ------------------------------------------------------------------------
    def feed(self, *pieces: bytes | memoryview) -> None:
        """Buffers data from the client."""
        self.heard_s = time.monotonic()
        for piece in pieces:
            self._unread += piece
        self._arrived.set()
        if not self._is_paused and len(self._unread) > MAX_UNREAD_BYTES:
            self._is_paused = True
            self._channel.pause_reading()

    def eof(self) -> None:
        """Called when the client has finished sending."""
        self._is_ending = True
        self._arrived.set()

    def lost(self) -> None:
        """Called when the channel is closed or lost. Discards unread data."""
        self.is_lost = self._is_ending = True
        self._unread = bytearray()
        self._arrived.set()
        self._may_send.set()

    def pause_writing(self) -> None:
        """Called when the client has stopped reading."""
        self._may_send.clear()

    def resume_writing(self) -> None:
        """Called when the client is reading again."""
        self._may_send.set()

    # --- for the protocol ------------------------------------------------------------------------
    async def line(self, most_bytes: int) -> bytes | None:
        """Returns the next line without its newline, cut at `most_bytes`, or None at the end of input.

        Raises StreamClosed if the channel is lost or the input ends within a line.
        """
        looked = 0
        while (end := self._unread.find(b"\n", looked, most_bytes)) < 0:
            looked = len(self._unread)
            if looked >= most_bytes:
                return bytes(self._take(most_bytes))
            if self._is_ending and not self._unread and not self.is_lost:
                return None
            await self._more()
        return bytes(self._take(end + 1)[:-1])

    async def some(self, most_bytes: int) -> bytearray:
        """Returns between 1 and `most_bytes` bytes. Raises StreamClosed at the end of input."""
        while not self._unread:
            await self._more()
        return self._take(most_bytes)

    async def write(self, data: bytes) -> None:
        """Waits until the client is reading, and sends the data. Raises StreamClosed if the channel is closed."""
        while not (self._may_send.is_set() and self._clear.is_set()) and not self.is_lost:
            await self._may_send.wait()
            await self._clear.wait()
        if self.is_lost or self._channel.is_closing():
            raise StreamClosed
        self._channel.write(data)

    def _take(self, most_bytes: int) -> bytearray:
        unread = self._unread
        if len(unread) <= most_bytes:
            taken = unread
            self._unread = bytearray()
        else:
            taken = unread[:most_bytes]
            del unread[:most_bytes]  # deleting from the front of a bytearray copies nothing
        if self._is_paused and len(self._unread) <= MAX_UNREAD_BYTES // 2:
            self._is_paused = False
            if not self.is_lost:
                self._channel.resume_reading()
        return taken

    async def _more(self) -> None:
        if self._is_ending:
            raise StreamClosed
        self._arrived.clear()
        await self._arrived.wait()
