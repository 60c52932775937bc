"""Parses the headers of tus requests. All functions raise HttpError for bad input."""

from __future__ import annotations

import base64
import re
from collections.abc import Mapping
from typing import NamedTuple

from raftmft.core.fs.resumable import MAX_METADATA_CHARS
from raftmft.protocols.https.http.heads import checked_path
from raftmft.protocols.https.http.responses import HttpError

MAX_PAIRS = 64
MAX_MTIME_S = (1 << 32) - 1
"""The latest time that SFTP can report."""
LEAST_KEY_BYTES = 16
_PAIR = re.compile(r"([!-+\--~]+)(?: ([A-Za-z0-9+/]*={0,2}))?")
_NUMBER = re.compile(r"[0-9]{1,18}")
_NUMBERED = re.compile(rb"(.+) \([0-9]{1,9}\)(.*)", re.DOTALL)
_TIME = re.compile(rb"([0-9]{1,10})(?:\.[0-9]{1,9})?")


class TusTarget(NamedTuple):
    """What the metadata says about the file. `path` is as the client sees it, and `idempotency_key` may be empty.

    `sent_name` is the name before the client has numbered it, or b"".
    """

    path: bytes
    overwrite: bool
    mtime: int | None
    idempotency_key: bytes
    sent_name: bytes = b""


def parse_metadata(header: str) -> dict[str, bytes]:
    """Returns the decoded values of an Upload-Metadata header. A header that is accepted is printable ASCII."""
    if len(header) > MAX_METADATA_CHARS or header.count(",") >= MAX_PAIRS:
        raise _invalid(f"Upload-Metadata may have at most {MAX_METADATA_CHARS} characters and {MAX_PAIRS} keys")
    values: dict[str, bytes] = {}
    for text in header.split(",") if header else ():
        pair = _PAIR.fullmatch(text.strip(" "))
        if pair is None or pair[1] in values:
            raise _invalid("Upload-Metadata must be distinct keys with Base64 values, like: path L2EudHh0,mtime MA==")
        encoded = (pair[2] or "").rstrip("=")
        if len(encoded) % 4 == 1:
            raise _invalid("a value in Upload-Metadata is not Base64")
        values[pair[1]] = base64.b64decode(encoded + "=" * (-len(encoded) % 4))
    return values


def parse_target(header: str) -> TusTarget:
    """Returns the file that an Upload-Metadata header describes. Unknown keys are ignored."""
    values = parse_metadata(header)
    path = values.get("path") or values.get("filename", b"")
    if not path or path.endswith(b"/") or (b"/" in path and not values.get("path")):
        raise _invalid('Upload-Metadata must have the file\'s "path", or a "filename" without slashes')
    overwrite = values.get("overwrite", b"true")
    if overwrite not in (b"true", b"false"):
        raise _invalid('"overwrite" in Upload-Metadata must be true or false')
    mtime = None
    if "mtime" in values:
        if (time := _TIME.fullmatch(values["mtime"])) is None or (mtime := int(time[1])) > MAX_MTIME_S:
            raise _invalid('"mtime" in Upload-Metadata must be seconds since 1970')
    key = values.get("idempotency_key", b"")
    if 0 < len(key) < LEAST_KEY_BYTES:
        raise _invalid(f'"idempotency_key" in Upload-Metadata must be at least {LEAST_KEY_BYTES} random characters')
    parts = _NUMBERED.fullmatch(path.rpartition(b"/")[2]) if values.get("numbered") == b"true" else None
    return TusTarget(checked_path(path), overwrite == b"true", mtime, key, parts[1] + parts[2] if parts else b"")


def number(headers: Mapping[str, str], name: str) -> int | None:
    """Returns the value of a header that is a number of bytes, or None if it is absent."""
    text = headers.get(name.lower())
    if text is not None and not _NUMBER.fullmatch(text):
        raise _invalid(f"{name} must be a number of bytes")
    return None if text is None else int(text)


def check_position(headers: Mapping[str, str], offset: int) -> None:
    """Refuses a body that would be written at `offset`, if a header places it elsewhere."""
    span = headers.get("content-range")
    if number(headers, "Upload-Offset") not in (None, offset) or (span and not span.startswith(f"bytes {offset}-")):
        raise _invalid(
            f"this body would be written at offset {offset}; to continue an upload, send PATCH with "
            "Upload-Offset and without Content-Range"
        )


def initial_length(headers: Mapping[str, str]) -> int | None:
    """Returns the length of a new upload, or None if the client defers it."""
    length = number(headers, "Upload-Length")
    if headers.get("upload-defer-length") != ("1" if length is None else None):
        raise _invalid("the request needs either Upload-Length or Upload-Defer-Length: 1")
    return length


def _invalid(message: str) -> HttpError:
    return HttpError(400, message, "invalid")
