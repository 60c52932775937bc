"""What the clients of all kinds share: paths, the comparison of a file with its listing, and the bounds of listings."""

from __future__ import annotations

import posixpath
import time

from raftmft.core.names import bytes_of, text_of
from raftmft.outbound.remote.base import Changed, Exists, NotFound, RemoteEntry, Truncated
from raftmft.outbound.remote.endpoint import Endpoint
from raftmft.text.display import clipped

MAX_ENTRIES = 500_000
MAX_LISTING_BYTES = 64 << 20
MAX_LISTING_S = 1800.0
MAX_PATH_CHARACTERS = 120
# The values of `RemoteEntry.left_out` that several clients use.
LINK_TO_DIRECTORY = "it is a symbolic link to a directory"
BROKEN_LINK = "it is a symbolic link whose target is missing, inaccessible or not a regular file"
SPECIAL_FILE = "it is not a regular file"


class ListingBounds:
    """Ends the listing of one directory that is too large or too slow."""

    def __init__(self, directory: bytes) -> None:
        self._directory = directory
        self._entries = 0
        self._bytes = 0
        self._deadline_s = time.monotonic() + MAX_LISTING_S

    def restart_counting(self) -> None:
        """Forgets what was received, because the directory is listed again in another way. The deadline stays."""
        self._entries = self._bytes = 0

    def count(self, entries: int, size_bytes: int) -> None:
        """Adds what has been received. Raises Truncated beyond a limit."""
        self._entries += entries
        self._bytes += size_bytes
        if self._entries > MAX_ENTRIES or self._bytes > MAX_LISTING_BYTES:
            limit = f"has more than {MAX_ENTRIES} entries or {MAX_LISTING_BYTES >> 20} MiB"
        elif time.monotonic() > self._deadline_s:
            limit = f"takes more than {MAX_LISTING_S / 60:.0f} minutes"
        else:
            return
        raise truncated(self._directory, f"it {limit}", "ask the server's operator to move old files out of it")


def shown(path: bytes) -> str:
    """Returns a remote path for a message."""
    return clipped(text_of(path), MAX_PATH_CHARACTERS) if path not in (b"", b".") else "the login directory"


def directory_of(endpoint: Endpoint) -> bytes:
    r"""Returns the endpoint's directory. A name in another encoding than UTF-8 is written with \xNN."""
    try:
        return bytes_of(endpoint.directory)
    except ValueError:
        return endpoint.directory.encode(errors="surrogateescape")


def joined(directory: bytes, path: bytes) -> bytes:
    """Returns a path that is absolute or begins at `directory`, without a final slash."""
    whole = posixpath.join(directory, path)
    return whole.rstrip(b"/") or whole[:1]


def require(path: bytes, found: RemoteEntry | None, expected: RemoteEntry) -> None:
    """Raises NotFound or Changed unless the file is the expected one. The name is not compared, nor a time
    that `expected` lacks.
    """
    if found is None:
        raise not_found(path)
    if found._replace(name=expected.name, mtime=None if expected.mtime is None else found.mtime) != expected:
        raise changed(path)


def not_found(path: bytes) -> NotFound:
    """Returns the error for a missing file or directory."""
    return NotFound(f"{shown(path)} does not exist on the server; check the path")


def truncated(directory: bytes, cause: str, advice: str) -> Truncated:
    """Returns the error for a listing that is incomplete."""
    return Truncated(f"the listing of {shown(directory)} is incomplete: {cause}; {advice}")


def changed(path: bytes) -> Changed:
    """Returns the error for a file that is not the listed one."""
    return Changed(f"{shown(path)} has changed on the server since it was listed")


def exists(path: bytes) -> Exists:
    """Returns the error for the target of a move that is in use."""
    return Exists(f"{shown(path)} already exists on the server; remove or rename it there")
