"""The checksums of a whole file that arrives in several requests.

The creating request states them. They are appended to the upload's metadata under a key that HEAD does not return.
"""

from __future__ import annotations

import base64
from contextlib import suppress

from raftmft.core.fs.resumable import MAX_METADATA_CHARS
from raftmft.files.checksums import Checksum
from raftmft.protocols.https.content.digests import HashedBody, is_of_file, parse_checksum
from raftmft.protocols.https.http.responses import HttpError
from raftmft.protocols.https.tus.fields import parse_metadata

_KEY = "raftmft.checksums"
_SEPARATOR = f",{_KEY} "
_SOURCE = "the checksum of the whole file"


def of_new_file(body: HashedBody, metadata: str, *, has_body: bool) -> list[Checksum]:
    """Returns the checksums of the file that a POST creates, before its body is read. Raises HttpError.

    Without a body, every checksum must be the file's, except for that of no bytes.
    """
    found = list(filter(is_of_file, body.in_headers)) if has_body else body.hashes.unmatched(body.in_headers)
    values = parse_metadata(metadata)
    if _KEY in values:
        raise HttpError(400, f'the key "{_KEY}" in Upload-Metadata is reserved; use "checksum"', "invalid")
    with suppress(HttpError):  # programs may use this key for a value of their own
        if checksum := parse_checksum(values.get("checksum", b"").decode("latin-1"), _SOURCE):
            found.append(checksum)
    return found


def added_to(metadata: str, checksums: list[Checksum]) -> str:
    """Returns the metadata to store. Raises HttpError."""
    if checksums:
        text = ",".join(sorted({f"{one.algorithm} {one.value.hex()}" for one in checksums}))
        metadata += _SEPARATOR + base64.b64encode(text.encode()).decode()
    if len(metadata) > MAX_METADATA_CHARS:
        raise HttpError(
            400,
            f"Upload-Metadata and the file's checksums may have at most {MAX_METADATA_CHARS} characters together",
            "invalid",
        )
    return metadata


def stored_in(metadata: str) -> list[Checksum]:
    """Returns the checksums in stored metadata."""
    items = base64.b64decode(metadata.partition(_SEPARATOR)[2]).decode().split(",")
    return [checksum for item in items if item and (checksum := parse_checksum(item, _SOURCE))]


def removed_from(metadata: str) -> str:
    """Returns stored metadata as the client has sent it."""
    return metadata.partition(_SEPARATOR)[0]
