"""A channel as a plain stream of bytes, for protocols that are no row of packets.

Bytes that came wait here until they are asked for. Over MAX_UNREAD_BYTES the channel is not read, and SSH's window
stops the client; while the client does not take what is sent, `write` waits.
"""

from __future__ import annotations

import asyncio
import time

from raftmft.protocols.ssh.common.channel import Channel

MAX_UNREAD_BYTES = 1 << 20


class Gone(Exception):
    """The client sends no more although something is missing, or the channel is lost."""


class ByteStream:
    """One channel. `is_clear` is set while the connection as a whole can send."""

    def __init__(self, channel: Channel, is_clear: asyncio.Event) -> None:
        self._channel, self._clear = channel, is_clear
        self._unread = bytearray()
        self._came = asyncio.Event()
        self._may_send = asyncio.Event()
        self._may_send.set()
        self._is_paused = self._is_ending = self.is_lost = False
        self.heard_s = time.monotonic()
        """When bytes last came."""

    # --- from the channel ------------------------------------------------------------------------
    def feed(self, data: bytes) -> None:
        """Bytes arrived."""
        self.heard_s = time.monotonic()
        self._unread += data
        self._came.set()
        if not self._is_paused and len(self._unread) > MAX_UNREAD_BYTES:
            self._is_paused = True
            self._channel.pause_reading()

    def eof(self) -> None:
        """The client sends no more."""
        self._is_ending = True
        self._came.set()

    def lost(self) -> None:
        """The channel is gone; what was not read yet is dropped."""
        self.is_lost = self._is_ending = True
        self._unread = bytearray()
        self._came.set()
        self._may_send.set()

    def pause_writing(self) -> None:
        """The client does not take what is sent."""
        self._may_send.clear()

    def resume_writing(self) -> None:
        """It takes it again."""
        self._may_send.set()

    # --- for the protocol ------------------------------------------------------------------------
    async def line(self, most_bytes: int) -> bytes | None:
        """The next line without its end, cut at `most_bytes`; None if the client has ended before it. Gone."""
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
        """The next bytes, at least one. Gone."""
        while not self._unread:
            await self._more()
        return self._take(most_bytes)

    async def write(self, data: bytes) -> None:
        """Sends, once the client takes it. Gone."""
        while not (self._may_send.is_set() and self._clear.is_set()) and not self.is_lost:
            await self._may_send.wait()
            await self._clear.wait()
        if self.is_lost or self._channel.is_closing():
            raise Gone
        self._channel.write(data)

    def _take(self, most_bytes: int) -> bytearray:
        unread = self._unread
        if len(unread) <= most_bytes:
            taken, self._unread = unread, bytearray()
        else:
            taken = unread[:most_bytes]
            del unread[:most_bytes]  # at the front it moves nothing
        if self._is_paused and len(self._unread) <= MAX_UNREAD_BYTES // 2:
            self._is_paused = False
            if not self.is_lost:
                self._channel.resume_reading()
        return taken

    async def _more(self) -> None:
        if self._is_ending:
            raise Gone
        self._came.clear()
        await self._came.wait()
