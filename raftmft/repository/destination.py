"""Creates files below one directory without following a symbolic link or replacing anything."""

from __future__ import annotations

import os
import stat
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from blake3 import blake3

from raftmft.core.manifest import CHUNK_SIZE
from raftmft.repository.packs import Buffer
from raftmft.repository.trees import Names

MAX_OPEN_DIRECTORIES = 128
PARTIAL_PREFIX = b".raftmft-partial-"
_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW
_NEW_FILE = os.O_WRONLY | os.O_CREAT | os.O_EXCL
_ZEROS = bytes(CHUNK_SIZE)


class Destination:
    """The directory `root`, which is created with mode 0700 if necessary. Methods raise OSError.

    Modes are limited so that the owner has access, nobody else can write, and there are no set-id or sticky bits.
    """

    def __init__(self, root: Path) -> None:
        root.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._root = os.open(root, os.O_RDONLY | os.O_DIRECTORY)
        self._open: dict[Names, int] = {}

    def close(self) -> None:
        """Closes all directories."""
        for fd in (self._root, *self._open.values()):
            os.close(fd)

    def make_directory(self, path: Names, mode: int) -> bool:
        """Creates a directory in an existing one. Returns False if it is already there."""
        try:
            os.mkdir(path[-1], mode & 0o755 | 0o700, dir_fd=self._directory(path[:-1]))
        except FileExistsError:
            self._directory(path)  # fails for a file or a symbolic link
            return False
        return True

    def set_times(self, path: Names, times: tuple[int, int]) -> None:
        """Sets the times of access and modification."""
        os.utime(path[-1], times, dir_fd=self._directory(path[:-1]), follow_symlinks=False)

    def status(self, path: Names) -> os.stat_result | None:
        """Returns the status of whatever has this path, or None."""
        try:
            return os.stat(path[-1], dir_fd=self._directory(path[:-1]), follow_symlinks=False)
        except FileNotFoundError:
            return None

    def digest(self, path: Names) -> str:
        """Returns the BLAKE3 of an existing file in hexadecimal."""
        flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK
        digest = blake3()
        with open(os.open(path[-1], flags, dir_fd=self._directory(path[:-1])), "rb") as file:
            while block := file.read(CHUNK_SIZE):
                digest.update(block)
        return digest.hexdigest()

    def write_file(self, path: Names, mode: int, times: tuple[int, int], size: int, chunks: Iterable[Buffer]) -> None:
        """Creates a file, in which chunks of zeros become holes. Nothing is left behind if anything raises.

        A file of several chunks gets its name when it is complete, so that a killed process leaves no file that looks
        whole and is not.
        """
        parent = self._directory(path[:-1])
        name = path[-1] if size <= CHUNK_SIZE else PARTIAL_PREFIX + os.urandom(8).hex().encode()
        fd = os.open(name, _NEW_FILE, mode & 0o755 | 0o600, dir_fd=parent)
        try:
            try:
                _write(fd, size, chunks)
                os.utime(fd, times)
            finally:
                os.close(fd)
            if name != path[-1]:
                self._rename(parent, name, path)
        except BaseException:
            with suppress(OSError):
                os.unlink(name, dir_fd=parent)
            raise

    def hard_link(self, path: Names, existing: Names) -> None:
        """Gives a file another name."""
        source = os.dup(self._directory(existing[:-1]))
        try:
            os.link(
                existing[-1], path[-1], src_dir_fd=source, dst_dir_fd=self._directory(path[:-1]), follow_symlinks=False
            )
        finally:
            os.close(source)

    def symbolic_link(self, path: Names, target: bytes) -> bool:
        """Creates a symbolic link. Returns False if the same link is already there."""
        parent = self._directory(path[:-1])
        found = self.status(path)
        if found is not None and stat.S_ISLNK(found.st_mode) and os.readlink(path[-1], dir_fd=parent) == target:
            return False
        os.symlink(target, path[-1], dir_fd=parent)
        return True

    def _rename(self, parent: int, name: bytes, path: Names) -> None:
        """Unlike a plain rename, this replaces nothing. The fallback is for file systems without hard links."""
        try:
            os.link(name, path[-1], src_dir_fd=parent, dst_dir_fd=parent, follow_symlinks=False)
        except OSError:
            if self.status(path) is not None:
                raise
            os.rename(name, path[-1], src_dir_fd=parent, dst_dir_fd=parent)
        else:
            os.unlink(name, dir_fd=parent)

    def _directory(self, path: Names) -> int:
        """Opens a directory one name at a time. The descriptor is valid until the next call for another one."""
        if path in self._open:
            return self._open[path]
        known = len(path)
        while known and path[:known] not in self._open:
            known -= 1
        fd = self._open[path[:known]] if known else self._root
        for depth in range(known, len(path)):
            fd = self._open[path[: depth + 1]] = os.open(path[depth], _DIRECTORY, dir_fd=fd)
            if len(self._open) > MAX_OPEN_DIRECTORIES:
                os.close(self._open.pop(next(iter(self._open))))
        return fd


def confined_target(directory: Names, target: bytes) -> bytes:
    """Returns the target of a symbolic link in a form that cannot lead out of its tree.

    `directory` contains the link and is relative to the tree's root. In a cluster, "/" is that root and ".." stops
    there. The result is relative, and has ".." only at its start, where it cannot follow another link.
    """
    resolved = [] if target.startswith(b"/") else list(directory)
    shared = len(resolved)
    for name in target.split(b"/"):
        if name == b"..":
            del resolved[-1:]
            shared = min(shared, len(resolved))
        elif name not in (b"", b"."):
            resolved.append(name)
    return b"/".join([b".."] * (len(directory) - shared) + resolved[shared:]) or b"."


def _write(fd: int, size: int, chunks: Iterable[Buffer]) -> None:
    offset = 0
    has_holes = False
    for chunk in chunks:
        if len(chunk) == CHUNK_SIZE and _ZEROS.startswith(chunk):
            has_holes = True
        else:
            written = os.pwrite(fd, chunk, offset)
            while written < len(chunk):
                written += os.pwrite(fd, chunk[written:], offset + written)
        offset += len(chunk)
    if has_holes:
        os.ftruncate(fd, size)
