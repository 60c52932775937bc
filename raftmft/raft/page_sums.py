"""Keeps a CRC-32 of each page of the state that has changed since the checkpoint, taken from its verified WAL frame.

SQLite derives a page's next version from the current one, and so passes on its damage under a valid checksum. Each
version is therefore verified where SQLite has read it, in the WAL or in the file, when its successor appears.

A partial flush skips each page that has a later frame. A version is therefore known to be in the file only if it was
flushed and was the last one in the whole WAL at that time. The sums are not stored, because a crash discards the pages.
"""

from __future__ import annotations

import os
import zlib
from collections.abc import Collection
from itertools import repeat

from raftmft.raft.wal_frames import PageDamaged, Versions, WalFrames

SCRUBBED_PAGES = 1024
"""The number of pages that one call of `scrub` verifies."""


class PageSums:
    """The sums for the state file that is open as `fd`. The methods block, and raise PageDamaged or OSError."""

    def __init__(self, fd: int, wal: WalFrames) -> None:
        self._fd = fd
        self._wal = wal
        self._salt = b""
        self._scanned = 0
        self._in_wal: Versions = {}
        self._in_file: dict[int, int] = {}
        """The CRC of each page whose last known version is in the file."""
        self._unscrubbed: list[int] = []

    def __len__(self) -> int:
        return len(self._in_file) + len(self._in_wal)

    def follow(self, salt: bytes, frames: int, flushed: int) -> Collection[int]:
        """Takes the result of a flush, and returns the pages in the new frames, which must not be flushed yet."""
        if salt != self._salt or frames < self._scanned:  # the WAL restarts only after a complete flush
            self._mark_flushed(self._scanned)
            self._salt = salt
            self._scanned = 0
        new = self._wal.scan(self._scanned, frames, salt) if frames > self._scanned else {}
        self._verify(new)
        for page in new.keys() & self._in_file.keys():
            del self._in_file[page]
        self._in_wal.update(new)
        self._scanned = frames
        self._mark_flushed(flushed)
        return new.keys()

    def verify_all(self) -> None:
        """Verifies the last known version of every page."""
        self._verify([*self._in_file, *self._in_wal])

    def scrub(self) -> None:
        """Verifies the next few pages."""
        if not self._unscrubbed:
            self._unscrubbed = [*self._in_file, *self._in_wal]
        self._verify(self._unscrubbed[-SCRUBBED_PAGES:])
        del self._unscrubbed[-SCRUBBED_PAGES:]

    def forget_saved(self) -> None:
        """Drops the sums of the pages in the file, once a checkpoint covers them."""
        self._in_file = {}
        self._unscrubbed = []

    def _mark_flushed(self, flushed: int) -> None:
        self._in_file.update({page: crc for page, (frame, crc) in self._in_wal.items() if frame < flushed})
        self._in_wal = {page: (frame, crc) for page, (frame, crc) in self._in_wal.items() if frame >= flushed}

    def _verify(self, pages: Collection[int]) -> None:
        size = self._wal.page_bytes
        stored = sorted([page for page in pages if page in self._in_file])
        contents = map(os.pread, repeat(self._fd), repeat(size), [(page - 1) * size for page in stored])
        for page, crc in zip(stored, map(zlib.crc32, contents), strict=True):
            if crc != self._in_file[page]:
                raise PageDamaged(f"page {page} fails its checksum")
        by_frame = dict([self._in_wal[page] for page in pages if page in self._in_wal])
        if list(map(zlib.crc32, self._wal.contents(by_frame))) != list(by_frame.values()):
            raise PageDamaged("a frame of its WAL fails its checksum")
