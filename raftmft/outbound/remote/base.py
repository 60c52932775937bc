"""The interface of every client of a partner's server.

The calls block, so they run in a child process of the node. A path is bytes with "/" between its names, and a relative
one begins at `Endpoint.directory`. The server is not trusted: every reply has a size limit and every wait a time limit.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from enum import StrEnum
from typing import NamedTuple, Protocol, runtime_checkable

from raftmft.errors import RaftmftError


class ConnectionStep(StrEnum):
    """The steps of using a connection, in order. `connection test` reports the first one that fails."""

    RESOLVE = "resolve"
    CONNECT = "connect"
    HANDSHAKE = "handshake"
    VERIFY = "verify"
    LOGIN = "login"
    MOUNT = "mount"
    """For a mounted directory, it replaces all earlier steps."""
    DIRECTORY = "directory"
    LIST = "list"
    TRANSFER = "transfer"
    REQUEST = "request"
    """For AS2, this step and the following ones come after VERIFY."""
    IDS = "ids"
    MDN = "mdn"
    MESSAGE = "message"


NOT_CHECKED = "not checked: "
"""Begins the detail of a step that has neither passed nor failed. Members exchange such details in a fixed format, so
it cannot be reworded.
"""
OnPassed = Callable[[ConnectionStep, str], None]
"""Is called with each step of connecting that has succeeded, and a detail for the administrator."""


class RemoteError(RaftmftError):
    """A failure at `step`. The text is one line with the cause and the next step, and contains no secret.

    `presented` is the fingerprint of a host key or certificate that was not trusted.
    """

    def __init__(self, step: ConnectionStep, text: str, presented: str = "") -> None:
        super().__init__(text)
        self.step = step
        self.presented = presented


class LoginRefused(RemoteError):
    """The server has rejected the credentials of an account that further attempts could lock, which S3 never does."""


class FileError(RemoteError):
    """The server refused an operation on one file. The connection remains usable."""

    def __init__(self, text: str) -> None:
        super().__init__(ConnectionStep.TRANSFER, text)


class NotFound(FileError):
    """The file or directory does not exist."""


class Changed(FileError):
    """The file is not the one that the listing showed."""


class ChangedDuringRead(Changed):
    """The file was the listed one when it was opened, but not when it had been read."""


class Touched(ChangedDuringRead):
    """Only the time has changed. That may be a rewrite, or a server that sets the time when a file is read."""


class Exists(FileError):
    """Another file has the name that a file was to be moved to."""


class CannotResume(FileError):
    """The server does not send a file from an offset."""


class Truncated(FileError):
    """A listing is incomplete. The entries that were yielded before this error are valid."""


class RemoteEntry(NamedTuple):
    """An entry of a directory. `name` is as the server sent it, and must be checked before it is used.

    `mtime` is in seconds since 1970, or None if the server does not report it. `etag` is "" except in a bucket. On
    a sound server, an unchanged file has the same size, mtime and etag in every listing and in `stat`. `size` is what
    the server reports, or 0 if it reports none, and need not be the length of the content. `ctime_ns` is 0 except on a
    mount.

    `left_out` is "" for a regular file or a directory. Otherwise it says why the entry cannot be fetched or entered, as
    a clause such as "it is a symbolic link to a directory", and `name` may be useful only in a message. A symbolic link
    to a regular file is a file with the size and time of its target.
    """

    name: bytes
    is_directory: bool
    size: int
    mtime: int | None
    etag: str = ""
    left_out: str = ""
    ctime_ns: int = 0


class Resolver(Protocol):
    """A Remote whose server has a login directory and symbolic links: SFTP or FTPS."""

    def real_path(self, directory: bytes) -> bytes:
        """Returns the server's name for a directory, or b"". Here, a relative path begins at the login directory."""


@runtime_checkable
class Renamer(Protocol):
    """A Remote that compares and deletes in separate steps, but can rename in one: SFTP, FTPS or a mount."""

    def set_aside(self, path: bytes, target: bytes, expected: RemoteEntry) -> None:
        """Like `Remote.move`, for an unused name in the same directory. It is atomic if the server allows that."""


@runtime_checkable
class Pipeliner(Protocol):
    """A Remote that can check the next file together with the one that it has just read: SFTP."""

    def announce(self, path: bytes) -> None:
        """Names the file that will be read right after the next `read`, or b"". This does not open it."""


class Shareable(Protocol):
    """A Remote that can work on several files at once: a bucket."""

    def shared(self) -> Remote:
        """Returns a Remote for another thread. It ends with this one, and must not be closed."""


class Remote(Protocol):
    """A connection that has logged in. Methods raise RemoteError. Unless that is a FileError, close the connection."""

    @property
    def has_vanished(self) -> bool:
        """Whether the file that was last read to its end was seen to be gone afterwards."""

    @property
    def was_decoded(self) -> bool:
        """Whether the file that was last read to its end was decompressed. Its checksum has then shown it complete."""

    def check_directory(self) -> str:
        """Checks that the endpoint's directory exists, and returns its name for a message."""

    def entries(self, directory: bytes) -> Iterator[RemoteEntry]:
        """Yields the content of a directory. Only "." and ".." are omitted: see `RemoteEntry.left_out`.

        Raises Truncated after the last entry if the listing is known to be incomplete. Consume it completely before
        the next call.
        """

    def stat(self, path: bytes) -> RemoteEntry | None:
        """Returns the entry of a file, or None if it does not exist."""

    def read(self, path: bytes, expected: RemoteEntry, offset: int = 0) -> Generator[bytes]:
        """Yields the content from `offset`.

        It ends without an error only if the server has reported the end of the file, before or after `expected.size`,
        and nothing shows that the file has changed meanwhile (comparer.py). An `expected.mtime` of None matches any
        time. The caller must limit the length (see whole_files.py). Closing the generator early leaves the
        connection usable. After CannotResume, discard what it has yielded.
        """

    def delete(self, path: bytes, expected: RemoteEntry) -> None:
        """Deletes a file. Raises Changed instead if it does not match `expected`."""

    def move(self, path: bytes, target: bytes, expected: RemoteEntry) -> None:
        """Like `delete`, but moves the file, and creates missing directories. Raises Exists rather than replace one."""

    def close(self) -> None:
        """Ends the connection. Raises nothing."""
