"""Checks that a file on an SFTP or FTPS server is the listed one, before and after it is used.

`stat` is the cheap way, but servers round the times of listings, convert them to another zone, or refuse `stat`. A
difference therefore counts only if another listing confirms it, and a read is checked by comparing `stat` with `stat`.
"""

from __future__ import annotations

import posixpath
from collections import Counter

from raftmft.outbound.remote import checks
from raftmft.outbound.remote.base import (
    ChangedDuringRead,
    FileError,
    NotFound,
    Remote,
    RemoteEntry,
    RemoteError,
    Touched,
    Truncated,
)

PROOFS = 3
"""After this many listings with the same outcome, a connection relies on it, because each can take long."""


class Comparer:
    """The checks of one connection. Paths are as for Remote, and methods raise RemoteError."""

    def __init__(self, remote: Remote) -> None:
        self._remote = remote
        self._false_differences: Counter[str] = Counter()
        self._confirmed_differences: Counter[bool] = Counter()
        """By whether the file was missing, which says nothing about the times in listings."""
        self._touched: tuple[bytes, RemoteEntry] | None = None
        self.has_vanished = False

    def require(self, path: bytes, listed: RemoteEntry) -> RemoteEntry | None:
        """Raises NotFound or Changed unless the file is the listed one. Returns its `stat`, if the server has one."""
        refusal = None
        try:
            found = self._remote.stat(path)
        except FileError as error:
            found = None
            refusal = error
        differences = set() if found is None else _differences(found, listed)
        if found is not None and (
            self._touched == (path, found) or all(self._false_differences[field] >= PROOFS for field in differences)
        ):
            return found
        again = found
        if refusal is not None or self._confirmed_differences[found is None] < PROOFS:
            try:
                again = listed_entry(self._remote, path)
            except FileError:
                if refusal is not None:
                    raise refusal from None
            self._confirmed_differences[found is None] += refusal is None and again == found
        if again is None:
            raise checks.not_found(path)
        if _differences(again, listed):
            raise checks.changed(path)
        self._false_differences.update(differences & {"size", "mtime"})
        return found

    def follow(self, path: bytes, target: bytes) -> None:
        """Notes that a file was renamed."""
        if self._touched is not None and self._touched[0] == path:
            self._touched = target, self._touched[1]._replace(name=posixpath.basename(target))

    def require_after_read(self, path: bytes, listed: RemoteEntry, before: RemoteEntry | None, length: int) -> None:
        """Raises Changed if the file has changed since `require` returned `before`. `length` is where it has ended.

        A mailbox server removes or empties a file once it has been read, or refuses all further requests about it. What
        was read is then the only copy, so only evidence of a change counts.
        """
        self.has_vanished = False
        try:
            found = listed_entry(self._remote, path) if before is None else self._remote.stat(path)
        except RemoteError as error:
            if isinstance(error, FileError) or length == listed.size:
                return
            raise
        self.has_vanished = found is None
        if found is None or (not found.size and length == listed.size):
            return
        differences = _differences(found, before or listed)
        text = str(checks.changed(path))
        if differences == {"mtime"}:
            self._touched = path, found
            raise Touched(text)
        if "size" in differences and listed.size < length <= found.size:  # it is still being written
            raise checks.changed(path)
        if differences:
            raise ChangedDuringRead(text)


def listed_entry(remote: Remote, path: bytes) -> RemoteEntry | None:
    """Returns a file as a new listing of its directory shows it, or None if it is gone. Raises RemoteError."""
    directory, name = posixpath.split(path)
    found = None
    try:
        for entry in remote.entries(directory):
            if entry.name == name:
                found = entry
    except NotFound:
        return None
    except Truncated:
        if found is None:
            raise
    return found


def _differences(found: RemoteEntry, expected: RemoteEntry) -> set[str]:
    ignored = ("name", "mtime") if expected.mtime is None else ("name",)
    return {
        field
        for field in RemoteEntry._fields
        if field not in ignored and getattr(found, field) != getattr(expected, field)
    }
