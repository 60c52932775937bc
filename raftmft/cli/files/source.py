"""Reads the local tree of an import, while users of the old server may still change it.

No symbolic link is followed, even if it replaces a directory during the import. The content of a file counts only if
the file's ctime was the same before and after it was read.
"""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Callable, Iterator, Sequence
from fnmatch import fnmatchcase
from hashlib import blake2b
from typing import NamedTuple

from raftmft.outbound.file_versions import await_tick, version_of

PIECE_BYTES = 1 << 20
CHANGING = "it changed while it was read; run the command again"
_SPECIAL = {stat.S_IFCHR: "a device", stat.S_IFBLK: "a device", stat.S_IFIFO: "a named pipe", stat.S_IFSOCK: "a socket"}
_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW


class Unreadable(Exception):
    """An entry cannot be imported now. The text is the reason. It is no OSError, which would suggest a lost node."""


class Found(NamedTuple):
    """A file, directory or link. `path` is relative to the imported directory, for which it is empty."""

    path: bytes
    status: os.stat_result
    target: bytes = b""

    @property
    def stamp(self) -> str:
        """A text that changes with the entry. It has the ctime, because clients can set the other times."""
        return blake2b(b"%d %d %d %d" % version_of(self.status), digest_size=8).hexdigest()


class Source:
    """An open directory. `left_out` is called with the path and the reason of each entry that `walk` cannot yield."""

    def __init__(self, directory: str, excluded: Sequence[str], left_out: Callable[[bytes, str], None]) -> None:
        self._root = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
        self._excluded, self._left_out = [os.fsencode(pattern.rstrip("/")) for pattern in excluded], left_out

    def close(self) -> None:
        """Closes the directory."""
        os.close(self._root)

    def walk(self) -> Iterator[Found]:
        """Yields each directory before its entries. It keeps only the directories above the current entry."""
        yield Found(b"", os.fstat(self._root))
        levels = [self._list(b"", b".", self._root)]
        while levels:
            found, parent = next(levels[-1], (None, 0))
            if found is None:
                levels.pop()
                continue
            yield found
            if stat.S_ISDIR(found.status.st_mode):
                levels.append(self._list(found.path, found.path.rpartition(b"/")[2], parent))

    def _list(self, path: bytes, name: bytes, parent: int) -> Iterator[tuple[Found, int]]:
        """Yields the entries of one directory, each with a descriptor of that directory."""
        prefix, descriptor = path and path + b"/", None
        try:
            descriptor = os.open(name, _DIRECTORY, dir_fd=parent)
            with os.scandir(descriptor) as listing:
                for item in listing:
                    own = os.fsencode(item.name)
                    if not self._is_excluded(prefix + own) and (found := self._look(prefix + own, own, descriptor)):
                        yield found, descriptor
        except OSError as error:
            self._left_out(path, f"its entries cannot be listed: {error.strerror}")
        finally:
            if descriptor is not None:
                os.close(descriptor)

    def _is_excluded(self, path: bytes) -> bool:
        return bool(self._excluded) and any(
            fnmatchcase(path if b"/" in pattern else path.rpartition(b"/")[2], pattern.lstrip(b"/"))
            for pattern in self._excluded)

    def _look(self, path: bytes, name: bytes, directory: int) -> Found | None:
        try:
            status = os.lstat(name, dir_fd=directory)
            kind = stat.S_IFMT(status.st_mode)
            if kind not in _SPECIAL:
                return Found(path, status, os.readlink(name, dir_fd=directory) if kind == stat.S_IFLNK else b"")
            self._left_out(path, f"it is {_SPECIAL[kind]}")
        except FileNotFoundError:
            self._left_out(path, "it was removed or renamed during the import; run the command again")
        except OSError as error:
            self._left_out(path, f"it cannot be read: {error.strerror}")
        return None

    def lacks(self, path: bytes) -> bool:
        """Returns whether a path certainly does not exist, although it is not excluded."""
        try:
            os.lstat(path, dir_fd=self._root)
        except OSError as error:
            return isinstance(error, FileNotFoundError | NotADirectoryError) and not any(
                self._is_excluded(path[:end.start()]) for end in re.finditer(rb"/|\Z", path))
        return False

    def read(self, found: Found, most_bytes: int = PIECE_BYTES) -> Iterator[bytes]:
        """Yields the content of a file in pieces. Raises Unreadable instead of a piece if it is no longer as `found`.
        """
        status, descriptor = found.status, None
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
            raise Unreadable(CHANGING if isinstance(error, FileNotFoundError) else
                             f"it cannot be read: {error.strerror}") from None
        finally:
            if descriptor is not None:
                os.close(descriptor)

    def _open(self, path: bytes) -> int:
        flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_NOCTTY
        try:
            return os.open(path, flags | getattr(os, "O_NOATIME", 0), dir_fd=self._root)
        except PermissionError:  # only the owner and root may keep the atime
            return os.open(path, flags, dir_fd=self._root)
