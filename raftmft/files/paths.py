"""Parses a client's paths into names below the user's home. No path can leave the home.

The home is "/", and relative paths begin at the start directory. "." and empty parts are dropped, as is ".." at the
root. Elsewhere, only the node knows where ".." leads, because a link may precede it (lookup.py). Names are bytes, and
their encoding is not interpreted.
"""

from __future__ import annotations

from typing import NamedTuple

from raftmft.core.names import MAX_NAME_BYTES, MAX_PATH_BYTES

Path = tuple[bytes, ...]


class BadPath(Exception):
    """The client's path is invalid. The message is one line."""


class Steps(NamedTuple):
    """The names of a path, which may include "..". `is_directory` is set if the path ends with a slash or "." part."""

    names: Path
    is_directory: bool


def parse_path(raw: bytes, start_directory: bytes = b"") -> Steps:
    """Splits a client's path into names. Raises BadPath for a NUL byte, or if a name or the path is too long."""
    if b"\0" in raw:
        raise BadPath("a path cannot contain a NUL byte")
    if start_directory and not raw.startswith(b"/"):
        raw = start_directory + b"/" + raw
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
    """Returns the absolute path that the client sees."""
    return b"/" + b"/".join(path)
