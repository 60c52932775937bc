"""An *open journal*: the file in which one process keeps the records of its downloads until Raft has committed them.

The file is a header page and a ring of RING_BYTES. It is filled with zeros when it is created, so a write allocates
nothing, and syncing it changes no metadata. A *position* counts the bytes that were ever appended. Space is reused only
after the replicated state has recorded its position (core/fs/open_journals.py), so the file needs no pointers.

    header  magic, version, cluster id, CRC-32
    record  CRC-32, length, position, the position that had been synced when it was appended, payload, padding

A record's CRC begins with the journal's random name, so that a file name in a payload cannot imitate a record. A power
cut may leave any part of the last write. A gap is therefore damage only if a later record says that it had been synced.
Damage to the very last records cannot be distinguished from an interrupted write.
"""

from __future__ import annotations

import logging
import os
import struct
import threading
import time
import zlib
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from queue import SimpleQueue
from typing import NamedTuple

from raftmft.errors import CorruptFile
from raftmft.store.files import fsync_directory, pread_readable, pwrite_all

log = logging.getLogger(__name__)

MAGIC = b"RMFTOPEN"
VERSION = 1
PAGE_BYTES = 4096
ALIGNMENT = 64
RING_BYTES = 1 << 20
"""Limits a process's uncommitted records, to those of about 5,000 downloads."""
SYNC_LIMIT_S = 0.5
"""After this time, `expire` gives up on a sync, and the caller waits for the commit of its record instead."""
_HEADER = struct.Struct("<8sI64s")
_RECORD = struct.Struct("<IQQ")
_CRC = struct.Struct("<I")
_OVERHEAD = _CRC.size + _RECORD.size


class OpenJournalContents(NamedTuple):
    """What `read` has found. `cluster_id` is "" if the header is damaged."""

    cluster_id: str
    records: list[tuple[int, bytes]]
    """The position at which each record ends, and its payload, oldest first."""
    lost_bytes: int
    """The size of the records that had been synced but cannot be read."""


def create(path: Path, cluster_id: str) -> None:
    """Creates a durable, empty journal. Blocks. Raises OSError, and then leaves no file."""
    path.parent.mkdir(mode=0o700, exist_ok=True)
    header = _HEADER.pack(MAGIC, VERSION, cluster_id.encode())
    fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    try:
        pwrite_all(fd, header + _CRC.pack(zlib.crc32(header)), 0)
        # One large write would create large pages in the cache, which make each small sync more expensive.
        for offset in range(PAGE_BYTES, PAGE_BYTES + RING_BYTES, PAGE_BYTES):
            pwrite_all(fd, bytes(PAGE_BYTES), offset)
        os.fsync(fd)
        fsync_directory(str(path.parent))
        fsync_directory(str(path.parent.parent))
    except OSError:
        path.unlink()
        raise
    finally:
        os.close(fd)


def open_for_writer(path: Path) -> int:
    """Returns the descriptor for a JournalWriter. Each write through it is durable when it returns. Raises OSError."""
    return os.open(path, os.O_WRONLY | os.O_DSYNC)


def read(path: Path, recorded: int) -> OpenJournalContents:
    """Returns the records from the position `recorded` on.

    Blocks. Raises OSError, or CorruptFile for another version.
    """
    with path.open("rb") as file:
        data = pread_readable(file.fileno(), PAGE_BYTES + RING_BYTES, 0)
    lost_bytes = PAGE_BYTES + RING_BYTES - len(data)
    data += bytes(lost_bytes)
    magic, version, cluster_id = _HEADER.unpack_from(data)
    if magic != MAGIC or _CRC.unpack_from(data, _HEADER.size) != (zlib.crc32(data[: _HEADER.size]),):
        cluster_id = b""
    elif version != VERSION:
        raise CorruptFile(f"{path} has format version {version}, and this program reads version {VERSION}")
    ring = memoryview(data[PAGE_BYTES:] * 2)  # twice, so that a record that wraps around is contiguous
    seed = zlib.crc32(path.name.encode())
    found = []
    for offset in range(0, RING_BYTES, ALIGNMENT):
        length, position, synced = _RECORD.unpack_from(ring, offset + _CRC.size)
        if length and position >= recorded and position % RING_BYTES == offset:
            body = ring[offset + _CRC.size : offset + _OVERHEAD + length]
            if _CRC.unpack_from(ring, offset) == (zlib.crc32(body, seed),):
                found.append((position, synced, bytes(body[_RECORD.size :])))
    durable = max((synced for _, synced, _ in found), default=0)
    records = []
    end = recorded
    for position, _, payload in sorted(found):
        lost_bytes += max(0, min(position, durable) - end)
        end = position + _size_of(payload)
        records.append((end, payload))
    return OpenJournalContents(cluster_id.rstrip(b"\0").decode(errors="replace"), records, lost_bytes)


class JournalWriter:
    """Appends to a new journal from any event loop, which must call `deliver` whenever `ready_fd` is readable.

    One thread writes and syncs all the records that have accumulated in a single system call. The first error is final.
    """

    def __init__(self, name: str, fd: int, *, sync_limit_s: float = SYNC_LIMIT_S) -> None:
        """Takes over a descriptor from `open_for_writer`. Raises OSError, and has then closed it."""
        try:
            self.ready_fd = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        except OSError:
            os.close(fd)
            raise
        self.sync_limit_s = sync_limit_s
        self.name = name
        self._fd = fd
        self._seed = zlib.crc32(name.encode())
        self.recorded = 0
        """The position up to which the records are committed. The owner advances it."""
        self._appended = self._synced = 0
        self._has_failed = False
        self._unwritten: SimpleQueue[bytes] = SimpleQueue()
        self._waiters: deque[tuple[int, float, Callable[[bool], object]]] = deque()
        """The end position, deadline and callback of each pending record."""
        threading.Thread(target=self._run, name="open journal", daemon=True).start()

    def end_of(self, payload: bytes) -> int:
        """Returns the position at which `payload` would end if it were appended now, or 0 if it cannot be appended."""
        end = self._appended + _size_of(payload)
        return 0 if self._has_failed or end - self.recorded > RING_BYTES else end

    def append(self, payload: bytes, done: Callable[[bool], object]) -> None:
        """Appends a record that `end_of` has accepted. `done` is called once, with whether the record is durable."""
        body = _RECORD.pack(len(payload), self._appended, self._synced) + payload
        size = _size_of(payload)
        self._appended += size
        self._waiters.append((self._appended, time.monotonic() + self.sync_limit_s, done))
        self._unwritten.put((_CRC.pack(zlib.crc32(body, self._seed)) + body).ljust(size, b"\0"))

    def deliver(self) -> None:
        """Calls back for the records whose write has ended."""
        with suppress(BlockingIOError):
            os.eventfd_read(self.ready_fd)
        while self._waiters:
            end, _, done = self._waiters[0]
            if not self._has_failed and end > self._synced:
                break
            self._waiters.popleft()
            done(end <= self._synced)

    def expire(self) -> bool:
        """Calls back for the records that have waited for SYNC_LIMIT_S. Returns whether others are still waiting."""
        while self._waiters:
            end, deadline, done = self._waiters[0]
            if deadline > time.monotonic():
                break
            self._waiters.popleft()
            done(end <= self._synced)
        return bool(self._waiters)

    def close(self) -> None:
        """Makes the thread close both descriptors after its last write. No other method may be called afterward."""
        self._unwritten.put(b"")

    def _run(self) -> None:
        is_closed = False
        while not is_closed:
            records = [self._unwritten.get()]
            while not self._unwritten.empty():
                records.append(self._unwritten.get())
            is_closed = not records[-1]
            if not self._has_failed:
                self._write(b"".join(records))
            os.eventfd_write(self.ready_fd, 1)
        os.close(self._fd)
        os.close(self.ready_fd)

    def _write(self, data: bytes) -> None:
        offset = self._synced % RING_BYTES
        fitting = RING_BYTES - offset
        try:
            pwrite_all(self._fd, data[:fitting], PAGE_BYTES + offset)
            if len(data) > fitting:
                pwrite_all(self._fd, data[fitting:], PAGE_BYTES)
        except OSError as error:
            self._has_failed = True
            log.error(
                "the open journal %s cannot be written (%s); downloads are still recorded, but are slower until "
                "this node is restarted",
                self.name,
                error,
            )
        else:
            self._synced += len(data)  # the descriptor has O_DSYNC, so the write was durable


def _size_of(payload: bytes) -> int:
    return -(-(_OVERHEAD + len(payload)) // ALIGNMENT) * ALIGNMENT
