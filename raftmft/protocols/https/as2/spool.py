"""Keeps the content of a message until its signature, which comes last, is verified.

A large message goes to a file without a name, so a crash leaves nothing behind. The file is encrypted with a key that
exists only in this process, and is never synced. It has only whole blocks, so that a very large one can use O_DIRECT:
filling the page cache would cost more CPU time than the encryption, and would evict content that clients read.
"""

from __future__ import annotations

import asyncio
import errno
import fcntl
import mmap
import os
from collections.abc import AsyncIterator
from contextlib import suppress
from tempfile import TemporaryFile
from typing import IO

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

from raftmft.as2.algorithms import Buffer

MEMORY_BYTES = 512 << 10
PIECE_BYTES = 1 << 20
MAX_CACHED_BYTES = 16 << 20
_SPARE_BYTES = 16
"""`update_into` requires space for one more AES block."""


def _aligned_buffer(size_bytes: int) -> memoryview:
    return memoryview(mmap.mmap(-1, size_bytes + _SPARE_BYTES, flags=mmap.MAP_PRIVATE))


class Spool:
    """Content that is written once and then read. `write` and `close` block. Writing and reading raise OSError."""

    def __init__(self, directory: str) -> None:
        self._directory = directory
        self._file: IO[bytes] | None = None
        self._cipher = Cipher(algorithms.AES(os.urandom(32)), modes.CTR(bytes(16)))
        self._encryptor = self._cipher.encryptor()
        self._last_block = _aligned_buffer(MEMORY_BYTES)
        self.size = self._file_bytes = 0

    def write(self, data: Buffer) -> None:
        """Appends content."""
        rest = memoryview(data)
        while rest:
            if self.size - self._file_bytes == MEMORY_BYTES:
                self._write_block()
            filled = self.size - self._file_bytes
            count = self._encryptor.update_into(rest[: MEMORY_BYTES - filled], self._last_block[filled:])
            self.size += count
            rest = rest[count:]

    def _write_block(self) -> None:
        self._file = self._file or TemporaryFile(buffering=0, dir=self._directory)
        if self._file_bytes == MAX_CACHED_BYTES:
            with suppress(OSError):  # the file system does not support it
                fcntl.fcntl(self._file, fcntl.F_SETFL, os.O_DIRECT)
        if self._file.write(self._last_block[:MEMORY_BYTES]) != MEMORY_BYTES:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        self._file_bytes += MEMORY_BYTES

    async def pieces(self) -> AsyncIterator[memoryview]:
        """Yields the content. Each piece is valid until the next one is requested."""
        decryptor = self._cipher.decryptor()
        if self._file is not None:
            fd = self._file.fileno()
            encrypted = _aligned_buffer(PIECE_BYTES)
            plain = _aligned_buffer(PIECE_BYTES)
            for offset in range(0, self._file_bytes, PIECE_BYTES):
                piece = encrypted[: min(PIECE_BYTES, self._file_bytes - offset)]
                if await asyncio.to_thread(os.preadv, fd, [piece], offset) != len(piece):
                    raise OSError(errno.EIO, "the spool file is incomplete")
                yield plain[: decryptor.update_into(piece, plain)]
        yield memoryview(decryptor.update(self._last_block[: self.size - self._file_bytes]))

    def close(self) -> None:
        """Discards the content."""
        if self._file is not None:
            with suppress(OSError):
                self._file.close()
