"""Appends to a file with O_DIRECT, which saves the cost of filling the page cache and writing it back.

Such a write needs whole pages in aligned memory, so the data is gathered in a staging buffer. The write begins with the
existing bytes of its first page and is padded with zeros. The disk thus receives the same pages as from the page cache,
and the file's format is the same. The data still needs an fdatasync to be durable.
"""

from __future__ import annotations

import errno
import fcntl
import mmap
import os
from collections.abc import Sequence
from contextlib import suppress

from raftmft.store import files
from raftmft.store.files import PAGE

STAGING_BYTES = 4 << 20

Buffer = bytes | bytearray | memoryview


class DirectAppender:
    """Appends to one file, from one thread at a time. It has STAGING_BYTES of memory until it is discarded."""

    def __init__(self, fd: int) -> None:
        self._fd = fd
        staging = mmap.mmap(-1, STAGING_BYTES, flags=mmap.MAP_PRIVATE)
        with suppress(OSError, AttributeError):  # the kernel pins each page of a write, so huge ones are cheaper
            staging.madvise(mmap.MADV_HUGEPAGE)
        self._staging = memoryview(staging)
        self._end = 0
        self._last_page = b""

    def append(self, parts: Sequence[Buffer], offset: int) -> bool:
        """Writes the parts at `offset`, after which the file must have no content. Raises OSError.

        Returns False if the file system does not support such writes. Some of the parts may then have been written.
        """
        start = offset - offset % PAGE
        existing = self._last_page if offset == self._end else files.pread_all(self._fd, offset - start, start)
        flags = fcntl.fcntl(self._fd, fcntl.F_GETFL)
        try:
            fcntl.fcntl(self._fd, fcntl.F_SETFL, flags | os.O_DIRECT)
            self._stage([existing.ljust(offset - start, b"\0"), *parts], start)
        except OSError as error:
            if error.errno != errno.EINVAL:
                raise
            return False
        finally:
            fcntl.fcntl(self._fd, fcntl.F_SETFL, flags)
        return True

    def _stage(self, parts: Sequence[Buffer], start: int) -> None:
        staging = self._staging
        filled = 0
        for part in [memoryview(one) for one in parts]:
            while part:
                count = min(len(part), STAGING_BYTES - filled)
                staging[filled : filled + count] = part[:count]
                part = part[count:]
                filled += count
                if filled == STAGING_BYTES:
                    files.pwrite_all(self._fd, staging, start)
                    start += filled
                    filled = 0
        padding = -filled % PAGE
        staging[filled : filled + padding] = bytes(padding)
        files.pwrite_all(self._fd, staging[: filled + padding], start)
        self._end = start + filled
        self._last_page = bytes(staging[filled - filled % PAGE : filled])
