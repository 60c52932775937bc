"""The body with which `raftmft file import` sends a batch: a msgpack array that has an array of fields for each entry.

With JSON and Base64, decoding a small file would cost its node as much as applying it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

import msgpack

from raftmft.wire.frames import FrameError, unpack

MAX_ENTRIES = 500
MAX_FIELD_BYTES = 8192
"""The limit for each field but the content. It keeps the entry's command small enough for the log."""
_TYPES = (bytes, int, int, int, int, str, int, str, bytes)


class SentEntry(NamedTuple):
    """`path` is in the home or folder, and `kind` is 0 for a directory, 1 for a file and 2 for a link."""

    path: bytes
    kind: int
    mode: int
    atime: int
    mtime: int
    stamp: str
    size: int = 0
    digest: str = ""
    target: bytes = b""
    content: bytes | None = None


def encode(entries: Sequence[SentEntry]) -> bytes:
    """Returns the body of a request."""
    return bytes(msgpack.packb(entries))


def decode(body: bytes) -> list[SentEntry]:
    """Reverses `encode`. Raises FrameError."""
    rows = unpack(body)
    if type(rows) is not list or len(rows) > MAX_ENTRIES:
        raise FrameError(f"not an array of at most {MAX_ENTRIES} entries")
    entries = []
    for row in rows:
        if type(row) is not list or tuple(map(type, row[:-1])) != _TYPES or type(row[-1]) not in (bytes, type(None)):
            raise FrameError(f"an entry must have the fields {', '.join(SentEntry._fields)}")
        entry = SentEntry(*row)
        if max(map(len, (entry.path, entry.stamp, entry.digest, entry.target))) > MAX_FIELD_BYTES or (
            max(entry.kind, entry.mode, entry.atime, entry.mtime, entry.size) >= 1 << 63
        ):
            raise FrameError("a field of an entry is too large")
        entries.append(entry)
    return entries
