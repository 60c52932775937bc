"""Finds out whether a program has read its standard input to the end.

A successful write proves nothing, because the pipe buffers it. This process therefore keeps a read end of the pipe, and
counts what is left in it once the program has exited.

A program with a size limit may also read a block that crosses the limit, and discard the excess, as clamdscan does. The
last byte is therefore written only once the pipe is empty, so that the program has to ask for it with another read.
"""

from __future__ import annotations

import fcntl
import os
import sys
import termios
from collections.abc import AsyncIterable, Iterator
from contextlib import contextmanager

import trio

PIPE_BYTES = 64 << 10
"""Input that fits into a pipe is written at once, because a program may expect to get it with one read."""
FIRST_PAUSE_S = 0.001
MAX_PAUSE_S = 0.05


class WatchedInput:
    """The standard input of one program: `size` bytes in `pieces`. `is_read` is valid once the program has exited."""

    def __init__(self, pieces: AsyncIterable[bytes], size: int) -> None:
        self._pieces = pieces
        self._size = size
        self._written = 0
        self.is_read = False

    @contextmanager
    def watching(self, read_end: int) -> Iterator[None]:
        """Keeps a copy of the pipe's read end while the program runs, and then sets `is_read`."""
        copy = os.dup(read_end)
        try:
            yield
            self.is_read = self._written >= self._size and not _buffered_bytes(copy)
        finally:
            os.close(copy)

    async def write_to(self, pipe: trio.lowlevel.FdStream) -> None:
        """Writes the input. If the program stops reading, this waits until it is cancelled."""
        async for piece in self._pieces:
            is_last = self._written + len(piece) == self._size
            if is_last and self._size > PIPE_BYTES:
                await pipe.send_all(piece[:-1])
                await _wait_until_empty(pipe.fileno())
                await pipe.send_all(piece[-1:])
            else:
                await pipe.send_all(piece)
            self._written += len(piece)


async def _wait_until_empty(pipe: int) -> None:
    """Polls, because the kernel reports only that a pipe is no longer full."""
    pause_s = FIRST_PAUSE_S
    while _buffered_bytes(pipe):
        await trio.sleep(pause_s)
        pause_s = min(2 * pause_s, MAX_PAUSE_S)


def _buffered_bytes(pipe: int) -> int:
    return int.from_bytes(fcntl.ioctl(pipe, termios.FIONREAD, bytes(4)), sys.byteorder)
