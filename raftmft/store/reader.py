"""Reads chunks from segments with pread, from any number of threads in any process."""

from __future__ import annotations

import errno
import os
import threading
from collections import OrderedDict
from collections.abc import Iterable, Sequence
from typing import overload

from blake3 import blake3

from raftmft.core.manifest import CHUNK_SIZE
from raftmft.store import files, format
from raftmft.store.chunk_memory import CHUNK_MEMORY
from raftmft.store.descriptors import are_few, share
from raftmft.store.errors import ChunkCorrupt, StoreBroken
from raftmft.store.format import LocationLike

MAX_OPEN_SEGMENTS = 256
"""How many segments a reader keeps open. Above this limit, the least recently used one is closed."""
MAX_ONE_READ = 128 << 10
"""Up to this size, header and data are read together, because copying the data is cheaper than a second system call."""
MAX_SKIPPED_BYTES = 8 << 10
"""Chunks with at most this many bytes between them are read together."""
FIRST_OFFSET = format.SEGMENT_HEADER + format.RECORD_HEADER
_RWF_NOWAIT = 8  # `os` lacks the name if Python was built against an old C library


class _File:
    """An open segment that `users` threads are reading. It is closed when it is neither cached nor in use."""

    __slots__ = ("fd", "users", "cached")

    def __init__(self, fd: int) -> None:
        self.fd = fd
        self.users = 0
        self.cached = True


class SegmentReader:
    """Reads chunks at their locations. All methods may be called from any thread. Most block on the disk."""

    def __init__(self, directory: str | os.PathLike[str], *, open_segments_max: int | None = None) -> None:
        self._directory = os.fspath(directory)
        self._max = open_segments_max or share(MAX_OPEN_SEGMENTS)
        self._files: OrderedDict[str, _File] = OrderedDict()
        self._synced: dict[str, int] = {}
        self._gone: set[str] = set()
        self._lock = threading.Lock()
        self._syncing = threading.Lock()

    def read(self, location: LocationLike, chunk_id: bytes | None = None) -> bytes:
        """Returns the data at `location`. With `chunk_id`, the header and the hash are verified.

        Raises ChunkCorrupt if the copy is damaged, missing or unreadable, in which case another copy should be used.
        Raises OSError for errors that are unrelated to the copy, such as a shortage of descriptors.
        """
        length = location.length
        start = location.offset - format.RECORD_HEADER
        if chunk_id is None:
            data = self._pread(location, length, location.offset)
        elif length <= MAX_ONE_READ:
            record = self._pread(location, format.RECORD_HEADER + length, start)
            if not format.header_matches(record, chunk_id, length):
                raise ChunkCorrupt(f"{_at(location)} is not the chunk {chunk_id.hex()[:16]}")
            data = record[format.RECORD_HEADER :]
        else:
            self.check(location, chunk_id)
            data = self._pread(location, length, location.offset)
        if len(data) != length:
            raise ChunkCorrupt(f"{_at(location)} ends after {len(data)} bytes")
        if chunk_id is not None and blake3(data).digest() != chunk_id:
            raise ChunkCorrupt(f"{_at(location)} does not match the hash of chunk {chunk_id.hex()[:16]}")
        return data

    def read_cached(self, location: LocationLike, chunk_id: bytes, *, verifies: bool = True) -> memoryview | None:
        """Like `read` or `read_unverified`, but never waits, so an event loop may call it.

        Returns None unless the segment is open and the page cache has an intact copy. `read` then finds the reason.
        """
        length = location.length
        is_valid = 0 < length <= format.MAX_CHUNK and location.offset >= FIRST_OFFSET
        if not (is_valid and self._lock.acquire(blocking=False)):
            return None
        try:  # the lock keeps the descriptor open
            file = self._files.get(location.segment)
            if file is None:
                return None
            self._files.move_to_end(location.segment)
            wanted = format.RECORD_HEADER + length
            record = memoryview(bytearray(wanted)) if length < CHUNK_SIZE else CHUNK_MEMORY.take()[:wanted]
            size = os.preadv(file.fd, [record], location.offset - format.RECORD_HEADER, _RWF_NOWAIT)
        except OSError, NotImplementedError:  # some file systems, such as tmpfs, do not support the flag
            return None
        finally:
            self._lock.release()
        if size != wanted or not format.header_matches(bytes(record[: format.RECORD_HEADER]), chunk_id, length):
            return None
        data = record[format.RECORD_HEADER :]
        return data if not verifies or blake3(data).digest() == chunk_id else None

    def read_into(self, location: LocationLike, chunk_id: bytes, buffer: memoryview) -> memoryview:
        """Like `read`, but reads into `buffer`, which is from CHUNK_MEMORY. Reusing it invalidates the result."""
        length = location.length
        start = location.offset - format.RECORD_HEADER
        record = self._pread(location, format.RECORD_HEADER + length, start, buffer)
        data = record[format.RECORD_HEADER :]
        if not format.header_matches(bytes(record[: format.RECORD_HEADER]), chunk_id, length):
            raise ChunkCorrupt(f"{_at(location)} is not the chunk {chunk_id.hex()[:16]}")
        if len(data) != length or blake3(data).digest() != chunk_id:
            raise ChunkCorrupt(f"{_at(location)} does not match the hash of chunk {chunk_id.hex()[:16]}")
        return data

    def read_unverified(self, location: LocationLike, chunk_id: bytes) -> bytes | memoryview:
        """Like `read`, but checks only the header and the length. For a chunk that its receiver will verify."""
        self.check(location, chunk_id)
        if location.length < CHUNK_SIZE:
            return self.read(location)
        data = self._pread(location, location.length, location.offset, CHUNK_MEMORY.take())
        if len(data) != location.length:
            raise ChunkCorrupt(f"{_at(location)} ends after {len(data)} bytes")
        return data

    def read_many(self, locations: Sequence[LocationLike]) -> list[memoryview | None]:
        """Returns the data at each location, or None where it cannot be read. Neighboring chunks share one read.

        Nothing is verified, so this is only for chunks that their receiver will verify.
        """
        groups: list[list[tuple[int, int, int]]] = []
        current = ""
        end = 0
        in_disk_order = sorted([(one.segment, one.offset, one.length, number) for number, one in enumerate(locations)])
        for segment, offset, length, number in in_disk_order:
            if segment != current or offset > end + MAX_SKIPPED_BYTES:
                groups.append([])
            current = segment
            end = offset + length
            groups[-1].append((offset, end, number))
        found: list[memoryview | None] = [None] * len(locations)
        for group in groups:
            start, _, first = group[0]
            _, group_end, _ = group[-1]
            try:
                data = memoryview(self._pread(locations[first], group_end - start, start))
            except ChunkCorrupt, OSError:
                continue
            for offset, end, number in group:
                found[number] = data[offset - start : end - start] or None
        return found

    def check(self, location: LocationLike, chunk_id: bytes) -> None:
        """Raises ChunkCorrupt unless the record header at `location` matches this chunk. The data is not read."""
        header = self._pread(location, format.RECORD_HEADER, location.offset - format.RECORD_HEADER)
        if not format.header_matches(header, chunk_id, location.length):
            raise ChunkCorrupt(f"{_at(location)} is not the chunk {chunk_id.hex()[:16]}")

    def read_range(self, location: LocationLike, start: int, length: int) -> bytes:
        """Returns `length` bytes at offset `start` of the chunk, unverified. The caller must have verified the chunk.

        Raises ValueError if the range is not within the chunk, and otherwise the errors of `read`.
        """
        if start < 0 or length < 0 or start + length > location.length:
            raise ValueError(f"bytes {start} to {start + length} are not within a chunk of {location.length}")
        data = self._pread(location, length, location.offset + start)
        if len(data) != length:
            raise ChunkCorrupt(f"{_at(location)} ends after {start + len(data)} bytes")
        return data

    def sync(self, segments: Iterable[str]) -> None:
        """Syncs all earlier appends to these segments, by any process. Raises StoreBroken if that fails.

        The descriptor of an unfinished segment stays open from its first sync until `release`. A failed write-back is
        reported once to every descriptor that was open at the time, so one that is opened later might miss it.
        """
        with self._syncing:
            for segment in segments:
                if segment in self._gone:
                    continue  # its live chunks were synced elsewhere before it was deleted
                try:
                    fd = self._synced.get(segment)
                    if fd is None:
                        fd = self._synced[segment] = self._open_file(segment)
                        files.fsync_directory(self._directory)  # its writer may not have synced the new name yet
                    os.fdatasync(fd)
                except OSError as error:
                    raise StoreBroken(
                        f"{segment}: fdatasync failed ({error}); check the disk, then restart the node"
                    ) from error
                if os.path.exists(os.path.join(self._directory, format.hint_name(segment))):
                    os.close(self._synced.pop(segment))  # the process that finished the segment synced all of it

    def release(self, segment: str) -> None:
        """Closes the descriptors of a segment that was finished or is about to be deleted."""
        with self._lock:
            self._drop(self._files.pop(segment, None))
        with self._syncing:
            fd = self._synced.pop(segment, None)
            if fd is not None:
                os.close(fd)

    def retire(self, segment: str) -> None:
        """Releases a segment that is about to be deleted. Its live chunks must be durable elsewhere."""
        with self._syncing:
            self._gone.add(segment)
        self.release(segment)

    def close(self) -> None:
        """Closes all segments, each as soon as no thread is reading it. The reader remains usable."""
        for segment in [*self._files, *self._synced]:
            self.release(segment)

    def _open_file(self, segment: str) -> int:
        if format.parse_segment_name(segment) is None:
            raise FileNotFoundError(errno.ENOENT, "not a segment name", segment)
        return os.open(os.path.join(self._directory, segment), os.O_RDONLY)

    @overload
    def _pread(self, location: LocationLike, length: int, offset: int) -> bytes: ...
    @overload
    def _pread(self, location: LocationLike, length: int, offset: int, buffer: memoryview) -> memoryview: ...
    def _pread(
        self, location: LocationLike, length: int, offset: int, buffer: memoryview | None = None
    ) -> bytes | memoryview:
        """Reads `length` bytes at `offset` of the segment, or fewer at its end, into `buffer` if that is given. Raises
        ChunkCorrupt for errors that mean that the copy is lost.
        """
        segment = location.segment
        if location.offset < FIRST_OFFSET or not 0 < location.length <= format.MAX_CHUNK:
            raise ChunkCorrupt(f"{_at(location)} is not a valid chunk location")
        file: _File | None = None
        uses_reserve = False
        try:
            with self._lock:
                file = self._files.get(segment)
                if file is None:
                    file = self._files[segment] = _File(self._open_file(segment))
                    uses_reserve = are_few(file.fd)
                    if len(self._files) > self._max:
                        _, oldest = self._files.popitem(last=False)
                        self._drop(oldest)
                else:
                    self._files.move_to_end(segment)
                file.users += 1
                if uses_reserve:  # the cache must not keep the descriptors that a sync needs
                    self._drop(self._files.pop(segment))
            if buffer is not None:
                return files.pread_into(file.fd, buffer[:length], offset)
            return files.pread_all(file.fd, length, offset)
        except FileNotFoundError:
            raise ChunkCorrupt(f"{_at(location)}: the segment does not exist") from None
        except OSError as error:
            if error.errno not in files.UNREADABLE:
                raise
            raise ChunkCorrupt(f"{_at(location)} cannot be read: {error.strerror}") from error
        finally:
            if file is not None:
                with self._lock:
                    file.users -= 1
                    if not file.users and not file.cached:
                        os.close(file.fd)

    @staticmethod
    def _drop(file: _File | None) -> None:
        """Removes the file from the cache, and closes it unless it is in use. The caller must have the lock."""
        if file is not None:
            file.cached = False
            if not file.users:
                os.close(file.fd)


def _at(location: LocationLike) -> str:
    return f"{location.segment} at {location.offset}"
