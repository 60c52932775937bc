"""SFTP paths as names below the user's home, from which nothing climbs out.

The home is "/". A relative path starts there too, since a session never leaves it. "." and empty parts vanish, and so
does ".." at the beginning. Elsewhere only the node knows what ".." leads to, as links may stand before it (lookup.py).
Names are bytes; which bytes they spell is nobody's business.
"""

from __future__ import annotations

from typing import NamedTuple

from raftmft.core.names import MAX_NAME_BYTES, MAX_PATH_BYTES

Path = tuple[bytes, ...]


class BadPath(Exception):
    """The client's path cannot name anything; the text is one line."""


class Steps(NamedTuple):
    """The names of a path, which may hold "..". If `is_directory` it ended by a slash or a dot, as only a directory's
    may.
    """

    names: Path
    is_directory: bool


def parse_path(raw: bytes) -> Steps:
    """What a client's path says. BadPath for NUL bytes, a name over 255 bytes or a path over the limit."""
    if b"\0" in raw:
        raise BadPath("a path cannot hold a NUL byte")
    parts = raw.split(b"/")
    names: list[bytes] = []
    for name in parts:
        if name in (b"", b".") or (name == b".." and not names):
            continue
        if len(name) > MAX_NAME_BYTES:
            raise BadPath(f"File name too long: {len(name)} bytes, at most {MAX_NAME_BYTES}")
        names.append(name)
    if sum(map(len, names)) + len(names) > MAX_PATH_BYTES:
        raise BadPath(f"Path too long: at most {MAX_PATH_BYTES} bytes")
    return Steps(tuple(names), parts[-1] in (b"", b"."))


def path_bytes(path: Path) -> bytes:
    """The absolute path that the client sees."""
    return b"/" + b"/".join(path)
