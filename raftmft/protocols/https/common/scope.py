"""Scope: the part of a user's view that a request may reach, and the URL at which it is mounted.

The handlers of files, zips and resumable uploads take a RequestScope instead of a FileSession. The same handlers can
thus serve a user's whole view at /files, and the folder of a link at /s/TOKEN/files.

A RequestScope only translates paths and URLs. It is not a security boundary, because a symbolic link can lead out of
`root`. The state machine decides what the session may reach.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from urllib.parse import quote

from raftmft.files.paths import Path
from raftmft.files.session import FileSession
from raftmft.immutable import immutable


@immutable
class RequestScope:
    """The files that one request works on."""

    files: FileSession
    root: bytes = b""
    """The path in the session's view that the client sees as "/", or b"" for the whole view."""
    base: str = ""
    """The beginning of the scope's URLs, such as "/s/TOKEN"."""
    before_download: Callable[[bytes, tuple[int, int] | None], Awaitable[None]] | None = None
    """Called once before a reply sends content, with the path in the view of the file or of the zipped directory.

    The second argument is the range of bytes that was requested, or None for everything.
    It may refuse the download by raising an error. It is not called for HEAD, or for a reply without content.
    """
    visitor: str = ""
    """The identity of a link's visitor, which no other visitor can guess."""
    before_archive: Callable[[Path, list[Path]], Awaitable[dict[Path, str]]] | None = None
    """If set, it replaces `before_download` for a zip archive. It gets the directory and the files, and returns those
    that must be left out, with the reasons.
    """

    def path(self, seen: bytes) -> bytes:
        """Returns the path in the session's view for a client's path, which must not contain ".."."""
        inside = seen.lstrip(b"/")
        root = self.root.rstrip(b"/")
        return root + b"/" + inside if inside else root or b"/"

    def href(self, seen: bytes) -> str:
        """Returns the URL of the file at a client's path, without a host. It is exact for names of any bytes."""
        return f"{self.base}/files{quote(seen)}"
