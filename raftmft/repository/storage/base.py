"""The interface of every backend, and what the backends share."""

from __future__ import annotations

import re
import secrets
from collections.abc import Iterator
from typing import Protocol

from raftmft.errors import RaftmftError
from raftmft.outbound.network import Buffer
from raftmft.text.display import clipped

MAX_OBJECT_BYTES = 128 << 20
"""The most that one `get` returns, because a target can claim any size."""
MAX_DEPTH = 8
"""The most directory levels that a listing follows."""
TEMPORARY_PREFIX = ".raftmft-tmp-"
TEMPORARY_MAX_AGE_S = 24 * 3600
"""A temporary file that has not been written to for this long belongs to a process that has died."""
SYSTEM_NAMES = frozenset({"lost+found", ".snapshot", ".zfs", "#recycle", "#snapshot", "@eaDir"})
"""File systems and NAS devices create these at the top of a volume. They are not listed."""
_NAME = re.compile(r"[A-Za-z0-9_][\w.:+=@-]*(/[A-Za-z0-9_][\w.:+=@-]*)*", re.ASCII)


class StorageError(RaftmftError):
    """A request to a backup location failed, after any retries. The message names the location."""


class ObjectMissing(StorageError):
    """The location is available and has no object of that name."""


class ObjectUnreadable(StorageError):
    """The location has answered that it cannot supply this object. `reason` says why, and names the next step.

    Whether it supplies other objects is not known (see ../objects.py).
    """

    def __init__(self, location: object, name: str, reason: str) -> None:
        super().__init__(f"{location}: cannot read {name}: {reason}")
        self.reason = reason


class ObjectExists(StorageError):
    """The location has another object of that name, and cannot replace it in one step."""


class Storage(Protocol):
    """Objects with names like "packs/ab/abcd". All methods block, are thread-safe and raise StorageError.

    `str()` of a storage is its location.
    """

    doubtful: set[str]
    """The objects that a listing has shown with a storage class or permissions that usually prevent reading."""

    def put(self, name: str, data: Buffer) -> None:
        """Stores an object atomically. It is durable when the call returns."""

    def get(self, name: str, offset: int = 0, length: int | None = None) -> bytes:
        """Returns an object or a range of it, which is shorter at the end of the object.

        Raises ObjectMissing and ObjectUnreadable.
        """

    def list(self, prefix: str) -> Iterator[tuple[str, int]]:
        """Yields the name and size of every object below a prefix like "packs/", or of all for "", in any order."""

    def delete(self, name: str) -> None:
        """Deletes an object. A missing object is not an error."""

    def close(self) -> None:
        """Closes the connections."""


def checked_name(location: object, name: str) -> str:
    """Returns the name. Raises StorageError if it could lead outside the location."""
    if not _NAME.fullmatch(name):
        raise StorageError(f"{location}: {clipped(name, 80)!r} is not the name of a backup object")
    return name


def checked_prefix(location: object, prefix: str) -> str:
    """Returns "" or the prefix with one final slash. Raises StorageError."""
    return prefix and checked_name(location, prefix.removesuffix("/")) + "/"


def missing(location: object, name: str) -> ObjectMissing:
    """Returns the error for an object that does not exist."""
    return ObjectMissing(f"{location}: the object {name} does not exist")


def bytes_to_read(length: int | None) -> int:
    """Returns the most that `get` reads. One byte more than MAX_OBJECT_BYTES shows that an object is too large."""
    return MAX_OBJECT_BYTES + 1 if length is None else min(length, MAX_OBJECT_BYTES + 1)


def too_large(location: object, name: str) -> StorageError:
    """Returns the error for a read of more than MAX_OBJECT_BYTES."""
    return StorageError(
        f"{location}: {name} is larger than any backup object ({MAX_OBJECT_BYTES >> 20} MiB); "
        "find out what else writes to this location"
    )


def too_deep(location: object, folder: str) -> StorageError:
    """Returns the error for a listing of more than MAX_DEPTH levels."""
    return StorageError(
        f"{location}: {clipped(folder, 80)} is not part of a backup; use a directory that contains nothing else"
    )


def temporary_name() -> str:
    """Returns a new name for a file that is not complete yet."""
    return TEMPORARY_PREFIX + secrets.token_hex(12)
