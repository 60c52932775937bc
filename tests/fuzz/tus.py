"""The Upload-Metadata header of tus."""

from __future__ import annotations

import base64

from raftmft.protocols.https.http.responses import HttpError, encode_head
from raftmft.protocols.https.tus.fields import MAX_MTIME_S, parse_metadata, parse_target
from tests.fuzz.target import Target, comes_back, refused


def encoded(values: dict[str, bytes]) -> str:
    """The header with these values."""
    return ",".join(f"{key} {base64.b64encode(value).decode()}" for key, value in values.items())


def _metadata(data: bytes) -> None:
    header = data.decode("latin-1")
    if (values := refused(lambda: parse_metadata(header), HttpError)) is not None:
        encode_head(200, {"upload-metadata": header}, [])  # a HEAD request returns it unchanged
        comes_back(values, encoded, parse_metadata)
    # Mutations of Base64 rarely give an interesting value, so the input also serves as each value.
    as_values = (encoded({"filename": b"a", key: data}) for key in ("path", "filename", "mtime", "overwrite"))
    for text in (header, *as_values):
        if (target := refused(lambda text=text: parse_target(text), HttpError)) is not None:
            assert target.path.startswith(b"/") and b"\0" not in target.path
            assert not {b".", b".."} & set(target.path.split(b"/")) and not target.path.endswith(b"/")
            assert 0 <= (target.mtime or 0) <= MAX_MTIME_S


def _seeds() -> list[bytes]:
    headers = [
        encoded({"path": b"/in/\xff.csv", "overwrite": b"false", "mtime": b"1700000000.5"}),
        encoded({"filename": b"a", "idempotency_key": b"0123456789abcdef"}) + ", is_confidential",
        "path YQ",
    ]
    return [*(header.encode() for header in headers), b"/a/../b", b"./a", b"4294967295", b"true"]


TARGETS = [Target("tus-metadata", "the Upload-Metadata header of a resumable upload", _metadata, _seeds)]
