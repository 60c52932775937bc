"""The disk interface that the journal uses, and its real implementation. tests/sim/disk.py simulates power failures.

Only `create` and `sync` guarantee durability. Every method may raise OSError, after which the file's state is unknown.
"""

from __future__ import annotations

import errno
import fcntl
import mmap
import os
from typing import Protocol

from raftmft.errors import ConfigError

NEW = ".new"
"""The suffix of a file that is still being created."""
UNREADABLE = (errno.EIO, errno.EBADMSG, errno.EUCLEAN)
"""The errors with which file systems report a bad sector or a failed checksum."""
BLOCK_BYTES = 4096
_MAX_READ_BYTES = 64 << 20


class AppendOnlyFile(Protocol):
    """An open, locked, append-only file."""

    @property
    def size(self) -> int:
        """The number of bytes in the file."""

    def read(self) -> bytes:
        """Returns the whole content."""

    def read_at(self, offset: int, size: int) -> bytes:
        """Returns `size` bytes starting at `offset`, or fewer at the end of the file."""

    def append(self, data: bytes) -> None:
        """Writes all of `data` at the end, without syncing."""

    def truncate(self, size: int) -> None:
        """Truncates the file to `size` bytes, without syncing."""

    def sync(self) -> None:
        """Returns when all appends and truncations are durable."""

    def close(self) -> None:
        """Closes the file and releases its lock. Idempotent."""


class Disk(Protocol):
    """Opens and creates files by path."""

    def open(self, path: str) -> AppendOnlyFile | None:
        """Opens and locks a file. Returns None if it does not exist. Raises ConfigError if another process uses it."""

    def create(self, path: str, content: bytes) -> AppendOnlyFile:
        """Creates a file with mode 0600. After a crash, it either does not exist or contains at least `content`."""

    def names(self, prefix: str) -> list[str]:
        """Returns the sorted paths that begin with `prefix`, omitting files whose creation did not finish."""

    def remove(self, path: str) -> None:
        """Removes the file if it exists. It may reappear after a crash."""


class OsFile:
    """An AppendOnlyFile on a real disk: pwrite, fdatasync, flock."""

    def __init__(self, path: str, fd: int) -> None:
        self._path = path
        self._fd = fd
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(fd)
            raise ConfigError(f"{path} is in use by another process: stop that node first") from None
        self._end = os.fstat(fd).st_size

    @property
    def size(self) -> int:
        """The number of bytes in the file."""
        return self._end

    def read(self) -> bytes:
        """Returns the whole content."""
        parts = []
        offset = 0
        while offset < self._end:
            part = os.pread(self._fd, min(self._end - offset, _MAX_READ_BYTES), offset)
            if not part:
                raise OSError(f"{self._path} ends at {offset}, before its size of {self._end}")
            parts.append(part)
            offset += len(part)
        return b"".join(parts)

    def read_at(self, offset: int, size: int) -> bytes:
        """Returns `size` bytes starting at `offset`, or fewer at the end of the file."""
        return os.pread(self._fd, size, offset)

    def append(self, data: bytes) -> None:
        """Writes all of `data` at the end."""
        view = memoryview(data)
        while view:
            written = os.pwrite(self._fd, view, self._end)
            self._end += written
            view = view[written:]

    def truncate(self, size: int) -> None:
        """Truncates the file to `size` bytes."""
        os.ftruncate(self._fd, size)
        self._end = size

    def sync(self) -> None:
        """Syncs the data and the file's size with fdatasync."""
        os.fdatasync(self._fd)

    def close(self) -> None:
        """Closes the descriptor, which releases the lock."""
        if self._fd >= 0:
            fd = self._fd
            self._fd = -1
            os.close(fd)


def read_uncached(path: str, size: int) -> bytes:
    """Returns up to `size` bytes from the start of a file. They come from the disk, as cached pages hide damage."""
    fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        padding = -size % mmap.PAGESIZE
        with mmap.mmap(-1, size + padding) as aligned:
            try:
                fcntl.fcntl(fd, fcntl.F_SETFL, os.O_DIRECT)
                if os.preadv(fd, [aligned], 0) >= size:
                    return aligned[:size]
            except OSError as error:
                if error.errno != errno.EINVAL:  # the file system has no O_DIRECT
                    raise
        fcntl.fcntl(fd, fcntl.F_SETFL, 0)
        os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)
        with open(fd, "rb", closefd=False) as file:
            return file.read(size)
    finally:
        os.close(fd)


class OsDisk:
    """The real disk."""

    def open(self, path: str) -> OsFile | None:
        """Opens and locks the file. Returns None if it does not exist."""
        try:
            fd = os.open(path, os.O_RDWR | os.O_CLOEXEC)
        except FileNotFoundError:
            return None
        return OsFile(path, fd)

    def create(self, path: str, content: bytes) -> OsFile:
        """Writes and syncs the file under a temporary name, renames it, and syncs the directory."""
        temporary = path + NEW
        fd = os.open(temporary, os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
        file = OsFile(temporary, fd)
        try:
            file.append(content)
            os.fsync(fd)
            os.rename(temporary, path)
            directory = os.open(os.path.dirname(os.path.abspath(path)), os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
            try:
                os.fsync(directory)
            finally:
                os.close(directory)
        except BaseException:
            file.close()
            raise
        return file

    def names(self, prefix: str) -> list[str]:
        """Returns the paths of the completely created files that begin with `prefix`."""
        folder, start = os.path.split(prefix)
        return sorted(
            os.path.join(folder, name)
            for name in os.listdir(folder or ".")
            if name.startswith(start) and not name.endswith(NEW)
        )

    def remove(self, path: str) -> None:
        """Unlinks the file."""
        try:
            os.unlink(path)
        except FileNotFoundError:
            return
