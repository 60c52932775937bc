"""Compresses blocks in a separate process with the lowest priority.

A low-priority thread would not work: if it is descheduled while it holds the interpreter lock, it stalls the event
loop. The process has no access to the node's resources. It reads blocks from standard input, writes compressed blocks
to standard output, and exits when its input closes, so it cannot outlive the node. It depends only on this file.

    frame in either direction = length(u32, little-endian) bytes
"""

from __future__ import annotations

import os
import signal
import struct
import subprocess
import sys
import zlib
from contextlib import suppress
from typing import IO

LEVEL = 1
NICE = 10
"""Not 19, because a snapshot must also finish on a fully loaded host. The log grows until it does."""
_LENGTH = struct.Struct("<I")


class Deflater:
    """A context manager that runs the process. Call it with a block to compress the block with zlib.

    Calls block and are not thread-safe. Raises OSError if the process cannot be started or exits early.
    """

    def __enter__(self) -> Deflater:
        self.process = subprocess.Popen(
            [sys.executable, "-I", "-S", __file__], stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()
        for pipe in (self.process.stdin, self.process.stdout):
            assert pipe is not None
            with suppress(OSError):  # closing flushes data that the process did not read
                pipe.close()

    def __call__(self, block: bytes) -> bytes:
        """Returns the compressed block."""
        assert self.process.stdin is not None and self.process.stdout is not None
        _write_frame(self.process.stdin, block)
        compressed = _read_frame(self.process.stdout)
        if compressed is None:
            raise OSError("the compression process exited unexpectedly")
        return compressed


def _write_frame(stream: IO[bytes], data: bytes) -> None:
    stream.write(_LENGTH.pack(len(data)))
    stream.write(data)
    stream.flush()


def _read_frame(stream: IO[bytes]) -> bytes | None:
    head = stream.read(_LENGTH.size)
    if len(head) < _LENGTH.size:
        return None
    (length,) = _LENGTH.unpack(head)
    data = stream.read(length)
    return data if len(data) == length else None


def _serve() -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the node handles Ctrl-C and then stops this process
    os.nice(NICE)
    while (block := _read_frame(sys.stdin.buffer)) is not None:
        _write_frame(sys.stdout.buffer, zlib.compress(block, LEVEL))


if __name__ == "__main__":
    _serve()
