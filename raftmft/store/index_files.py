"""The root and the log of the chunk index (DESIGN.md). Integers are big-endian.

root     magic "RMFTINDX" | u32 version | msgpack: [name of the log, state] | u32 CRC of all before
log      magic "RMFTILOG" | u32 version | records
record   u32 length | u32 CRC of the changes, the log's name and the record's offset | changes in msgpack
"""

from __future__ import annotations

import os
import re
import secrets
import struct
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from typing import TypedDict
from zlib import crc32

import msgpack

from raftmft.store import files
from raftmft.store.errors import IndexDamaged, StoreBroken
from raftmft.store.segment_table import DumpedSegments

ROOT = "index.hint-000000"
"""The name of the index's root. It is not a hint file."""
_PART = re.compile(r"index\.[0-9a-f]{16}\.(run|log|root)")
ROOT_MAGIC = b"RMFTINDX"
LOG_MAGIC = b"RMFTILOG"
_VERSION = (1).to_bytes(4, "big")
_ROOT_HEADER = ROOT_MAGIC + _VERSION
_LOG_HEADER = LOG_MAGIC + _VERSION
_RECORD = struct.Struct(">II")
_CRC_BYTES = 4


class RootState(TypedDict):
    """The state of a ChunkTable at a checkpoint. Tuples are read back as lists."""

    segments: DumpedSegments
    position: int
    checked: int
    arrivals: bytes
    garbage: dict[str, bytes]
    """The packed fingerprints of each segment."""
    runs: list[tuple[str, int]]
    """The name of each run, and the number of its entries."""


class IndexFiles:
    """The index's files in a directory of segments. Methods block and raise OSError. Not thread-safe."""

    def __init__(self, directory: str) -> None:
        self.directory = directory
        self._root = os.path.join(directory, ROOT)
        self._log = ""
        self.log_bytes = 0
        """The size of the log, or 0 if there is no root yet."""
        with os.scandir(directory) as found:
            self._parts = {one.name for one in found if _PART.fullmatch(one.name)}
        """The index's files that may exist, except the root. A checkpoint must not have to list all segments."""

    def path(self, name: str) -> str:
        return os.path.join(self.directory, name)

    def new_path(self, suffix: str) -> str:
        """Returns a path that no file of this or any other index has had."""
        name = f"index.{secrets.token_hex(8)}{suffix}"
        self._parts.add(name)
        return self.path(name)

    def read_root(self) -> RootState | None:
        """Returns the state of the last checkpoint, or None. Raises IndexDamaged, also for another format version."""
        if not os.path.exists(self._root):
            self.invalidate()  # it must not come back after a power failure
            return None
        content = _read(self._root)
        body = content[:-_CRC_BYTES]
        if content[: len(_ROOT_HEADER)] != _ROOT_HEADER or crc32(body) != int.from_bytes(content[-_CRC_BYTES:], "big"):
            raise IndexDamaged(self._root)
        state: RootState
        self._log, state = msgpack.unpackb(body[len(_ROOT_HEADER) :])
        return state

    def read_log(self) -> Iterator[tuple[int, *tuple[object, ...]]]:
        """Yields the changes up to the first torn or damaged record, and removes the rest. Raises IndexDamaged."""
        content = _read(self.path(self._log))
        at = len(_LOG_HEADER)
        if content[:at] != _LOG_HEADER:
            raise IndexDamaged(self.path(self._log))
        unpacker = msgpack.Unpacker(use_list=False)
        while at + _RECORD.size < len(content):
            start = at + _RECORD.size
            length, _ = _RECORD.unpack_from(content, at)
            changes = content[start : start + length]
            if content[at:start] != self._record_header(changes, at):
                break
            unpacker.feed(changes)
            yield from unpacker
            at = start + len(changes)
        self.log_bytes = at
        if at < len(content):
            with _opened(self.path(self._log), os.O_WRONLY) as fd:
                os.ftruncate(fd, at)
                os.fsync(fd)

    def append(self, changes: bytes) -> None:
        """Appends to the log durably. After an error, the next call overwrites what this one has written."""
        with _opened(self.path(self._log), os.O_WRONLY) as fd:
            files.pwrite_all(fd, self._record_header(changes, self.log_bytes) + changes, self.log_bytes)
            os.fdatasync(fd)
        self.log_bytes += _RECORD.size + len(changes)

    def write_root(self, state: RootState) -> None:
        """Replaces the root durably and begins a new log. The runs that `state` names must be synced.

        After an OSError, the previous root is still valid. Raises StoreBroken if that is unknown.
        """
        log = self.new_path(".log")
        temporary = self.new_path(".root")
        body = msgpack.packb([os.path.basename(log), state])
        _create(log, _LOG_HEADER)
        _create(temporary, _ROOT_HEADER, body, crc32(body, crc32(_ROOT_HEADER)).to_bytes(_CRC_BYTES, "big"))
        files.fsync_directory(self.directory)  # before the rename: a durable root must not name a missing run or log
        with _opened(self.directory, os.O_RDONLY) as directory:
            os.rename(temporary, self._root)
            try:
                os.fsync(directory)
            except OSError as error:
                raise StoreBroken(
                    f"{self.directory}: fsync failed ({error}); check the disk, then restart the node"
                ) from error
        self._log = os.path.basename(log)
        self.log_bytes = len(_LOG_HEADER)

    def unlink_root(self) -> None:
        """Tries to delete the root of a damaged index, without a sync. Any thread may call it."""
        with suppress(OSError):  # the damage will then be found again
            os.unlink(self._root)

    def invalidate(self) -> None:
        """Deletes the root durably, so that the index is rebuilt."""
        self._log = ""
        self.log_bytes = 0
        with suppress(FileNotFoundError):
            os.unlink(self._root)
        if self._parts:
            files.fsync_directory(self.directory)

    def delete_unused(self, runs: Collection[str]) -> None:
        """Deletes all files of the index except the root, the log and these runs."""
        for name in self._parts - {self._log, *runs}:
            with suppress(FileNotFoundError):
                os.unlink(self.path(name))
            self._parts.remove(name)

    def _record_header(self, changes: bytes | memoryview, offset: int) -> bytes:
        return _RECORD.pack(len(changes), crc32(changes, crc32(f"{self._log} {offset}".encode())))


@contextmanager
def _opened(path: str, flags: int) -> Iterator[int]:
    fd = os.open(path, flags, files.FILE_MODE)
    try:
        yield fd
    finally:
        os.close(fd)


def _read(path: str) -> memoryview:
    try:
        with _opened(path, os.O_RDONLY) as fd:
            return memoryview(files.pread_readable(fd, os.fstat(fd).st_size, 0))
    except FileNotFoundError:
        raise IndexDamaged(path) from None


def _create(path: str, *parts: bytes) -> None:
    with _opened(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL) as fd:
        offset = 0
        for part in parts:
            files.pwrite_all(fd, part, offset)
            offset += len(part)
        os.fsync(fd)
