"""Reads the local tree of an import, while users of the old server may still change it.

No symbolic link is followed, even if it replaces a directory during the import. The content of a file counts only if
the file's ctime was the same before and after it was read.
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Callable, Iterator, Sequence
from hashlib import blake2b
from typing import NamedTuple

from raftmft.core.identity.access.selector import NAMES, Path, Selector
from raftmft.outbound.file_versions import await_tick, version_of

PIECE_BYTES = 1 << 20
CHANGING = "it changed while it was read; run the command again"
_SPECIAL = {stat.S_IFCHR: "a device", stat.S_IFBLK: "a device", stat.S_IFIFO: "a named pipe", stat.S_IFSOCK: "a socket"}
_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW
LeftOut = Callable[[bytes, str], None]
"""Is called with the path and the reason of each entry that a walk cannot yield."""


class Unreadable(Exception):
    """An entry cannot be imported now. The text is the reason. It is no OSError, which would suggest a lost node."""


class SourceEntry(NamedTuple):
    """A file, directory or link. `path` is relative to the imported directory, for which it is empty."""

    path: bytes
    status: os.stat_result
    target: bytes = b""

    @property
    def stamp(self) -> str:
        """A text that changes with the entry. It has the ctime, because clients can set the other times."""
        return blake2b(b"%d %d %d %d" % version_of(self.status), digest_size=8).hexdigest()


class ImportSource:
    """An open directory. Exclusions are relative to it, even if only its subdirectory `below` is selected.

    Raises OSError if the directory or that subdirectory cannot be opened.
    """

    def __init__(self, directory: str, excluded: Sequence[str] = (), below: Path = (), names: str = "") -> None:
        self.directory = directory
        self.below = below
        self._root = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
        self._exclusions = Selector(exclude=excluded, match_case=True)
        self._files = Selector(below, names)
        try:
            os.close(self._open_directory(below))
        except OSError:
            self.close()
            raise

    def close(self) -> None:
        """Closes the directory."""
        os.close(self._root)

    def walk(self, left_out: LeftOut = lambda path, reason: None) -> Iterator[SourceEntry]:
        """Yields each directory before its entries. It keeps only the directories above the current entry."""
        yield SourceEntry(b"", os.fstat(self._root))
        levels = [self._list(b"", b".", self._root, left_out)]
        while levels:
            found, parent = next(levels[-1], (None, 0))
            if found is None:
                levels.pop()
                continue
            yield found
            if stat.S_ISDIR(found.status.st_mode):
                levels.append(self._list(found.path, found.path.rpartition(b"/")[2], parent, left_out))

    def _list(self, path: bytes, name: bytes, parent: int, left_out: LeftOut) -> Iterator[tuple[SourceEntry, int]]:
        """Yields the entries of one directory, each with a descriptor of that directory."""
        prefix = path and path + b"/"
        descriptor = None
        try:
            descriptor = os.open(name, _DIRECTORY, dir_fd=parent)
            with os.scandir(descriptor) as listing:
                for item in listing:
                    own = os.fsencode(item.name)
                    if self._is_walked(prefix + own, item) and (
                        found := self._look(prefix + own, own, descriptor, left_out)
                    ):
                        yield found, descriptor
        except OSError as error:
            left_out(path, f"its entries cannot be listed: {error.strerror}")
        finally:
            if descriptor is not None:
                os.close(descriptor)

    def _is_walked(self, path: bytes, item: os.DirEntry[str]) -> bool:
        names = tuple(path.split(b"/"))
        if self._exclusions.excludes_entry(names) or names[: len(self.below)] != self.below[: len(names)]:
            return False
        return not self._files.unmet(names) or item.is_dir(follow_symlinks=False)

    def _look(self, path: bytes, name: bytes, directory: int, left_out: LeftOut) -> SourceEntry | None:
        try:
            status = os.lstat(name, dir_fd=directory)
            kind = stat.S_IFMT(status.st_mode)
            if kind not in _SPECIAL:
                return SourceEntry(path, status, os.readlink(name, dir_fd=directory) if kind == stat.S_IFLNK else b"")
            left_out(path, f"it is {_SPECIAL[kind]}")
        except FileNotFoundError:
            left_out(path, "it was removed or renamed during the import; run the command again")
        except OSError as error:
            left_out(path, f"it cannot be read: {error.strerror}")
        return None

    def selects(self, path: bytes, *, is_directory: bool) -> bool:
        """Returns whether an entry, which need not exist, is selected. Directories need no matching name."""
        names = tuple(path.split(b"/"))
        return self._files.unmet(names) in ("", NAMES * is_directory) and not self._exclusions.excludes(names)

    def has_files(self) -> bool:
        """Returns whether any file or link is selected."""
        return any(not stat.S_ISDIR(found.status.st_mode) for found in self.walk())

    def type_at(self, path: bytes) -> int | None:
        """Returns the S_IFMT of an entry, 0 if it certainly does not exist, or None if its directory cannot be read."""
        *above, name = path.split(b"/")
        try:
            directory = self._open_directory(above)
            try:
                return stat.S_IFMT(os.lstat(name, dir_fd=directory).st_mode)
            finally:
                os.close(directory)
        except OSError as error:
            return 0 if error.errno in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP) else None

    def _open_directory(self, names: Sequence[bytes]) -> int:
        descriptor = os.dup(self._root)
        for name in names:
            parent = descriptor
            try:
                descriptor = os.open(name, _DIRECTORY, dir_fd=parent)
            finally:
                os.close(parent)
        return descriptor

    def read(self, found: SourceEntry, most_bytes: int = PIECE_BYTES) -> Iterator[bytes]:
        """Yields the content of a file in pieces.

        Raises Unreadable instead of a piece if it is no longer as `found`.
        """
        status = found.status
        descriptor = None
        await_tick(status)
        try:
            descriptor = self._open(found.path)
            if not os.path.samestat(os.fstat(descriptor), status):
                raise Unreadable(CHANGING)
            left = status.st_size
            while True:
                piece = os.read(descriptor, min(left, most_bytes))
                left -= len(piece)
                if (left and not piece) or version_of(os.fstat(descriptor)) != version_of(status):
                    raise Unreadable(CHANGING)
                yield piece
                if not left:
                    return
        except OSError as error:
            raise Unreadable(
                CHANGING if isinstance(error, FileNotFoundError) else f"it cannot be read: {error.strerror}"
            ) from None
        finally:
            if descriptor is not None:
                os.close(descriptor)

    def _open(self, path: bytes) -> int:
        flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_NOCTTY
        try:
            return os.open(path, flags | getattr(os, "O_NOATIME", 0), dir_fd=self._root)
        except PermissionError:  # only the owner and root may keep the atime
            return os.open(path, flags, dir_fd=self._root)
