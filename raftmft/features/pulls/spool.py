"""The fetch process's own copy of the file that it is reading, from which a refused file is rescued (rescue.py).

Beyond MEMORY_BYTES, it is a file without a name. It is encrypted with a key that exists only in this process.
"""

from __future__ import annotations

import os
import shutil
from contextlib import suppress
from tempfile import SpooledTemporaryFile

from cryptography.hazmat.primitives.ciphers import Cipher, CipherContext, algorithms, modes

MEMORY_BYTES = 16 << 20
PIECE_BYTES = 1 << 20
MIN_FREE_BYTES = 3 << 30
"""Leaves the disk's reserve alone, and space to store the file itself."""


class Spool:
    """Without a `directory`, or beyond its limits, it keeps nothing, and `is_whole` is False."""

    def __init__(self, directory: str = "", max_bytes: int = 0) -> None:
        self._directory = directory
        self._key = algorithms.AES(os.urandom(32))
        self._file, self._encryptor = SpooledTemporaryFile(MEMORY_BYTES, dir=directory), self._cipher_at(0)
        self.is_whole = bool(directory)
        self._max_bytes = max_bytes

    def write(self, data: memoryview) -> None:
        """Appends content. Raises nothing."""
        if not self.is_whole:
            return
        with suppress(OSError):
            size = self._file.tell() + len(data)
            has_space = size <= MEMORY_BYTES or shutil.disk_usage(self._directory).free > MIN_FREE_BYTES
            if has_space and size <= self._max_bytes:
                self._file.write(self._encryptor.update(data))
                return self._file.flush()
        self.close()

    def piece(self, number: int) -> bytes:
        """Returns a piece of the content, or b"" after the last one."""
        return self._cipher_at(self._file.seek(number * PIECE_BYTES)).update(self._file.read(PIECE_BYTES))

    def close(self) -> None:
        """Discards the content."""
        self.is_whole = False
        with suppress(OSError):
            self._file.close()

    def _cipher_at(self, offset: int) -> CipherContext:
        return Cipher(self._key, modes.CTR((offset // 16).to_bytes(16, "big"))).encryptor()
