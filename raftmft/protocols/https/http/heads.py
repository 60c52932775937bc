"""Parses the head of a request with h11, and decodes paths and queries. Nothing else decodes them."""

from __future__ import annotations

import re
from dataclasses import dataclass
from urllib.parse import unquote_to_bytes

import h11

from raftmft.protocols.https.http import limits
from raftmft.protocols.https.http.responses import HttpError

_HOST = re.compile(r"(\[[0-9A-Fa-f:.]{2,45}\]|[A-Za-z0-9._-]{1,253})(:[0-9]{1,5})?")
_ABSOLUTE_FORM = re.compile(r"https://[^/?]*", re.IGNORECASE)
_NOT_ASCII = re.compile(rb"[\x80-\xff]")
_SINGLE = frozenset({"authorization", "content-type", "origin", "range", "upload-offset", "upload-length"})
"""Headers that a proxy and this server could read differently if they occurred twice."""


@dataclass(slots=True)
class Head:
    """A valid request head. `parser` continues with a chunked body, and is None for any other."""

    method: str
    path: str
    query: str
    headers: dict[str, str]
    content_length: int | None
    parser: h11.Connection | None
    is_http_1_0: bool


def parse_head(data: bytes) -> Head:
    """Parses a head that ends with its empty line. Raises HttpError."""
    line, separator, rest = data.partition(b"\n")
    if not line.isascii():  # some clients send the bytes of a file name as they are
        line = _NOT_ASCII.sub(lambda byte: b"%%%02X" % byte[0][0], line)
    parser = h11.Connection(h11.SERVER, max_incomplete_event_size=limits.MAX_CHUNK_HEAD_BYTES)
    parser.receive_data(line + separator + rest)
    try:
        event = parser.next_event()
    except h11.RemoteProtocolError as error:
        if error.error_status_hint == 501:
            raise HttpError(501, "the only supported Transfer-Encoding is chunked") from None
        event = h11.NEED_DATA
    if not isinstance(event, h11.Request):
        raise HttpError(400, "the request is not valid HTTP/1.1; percent-encode spaces in the path as %20")
    if event.http_version not in (b"1.0", b"1.1"):
        raise HttpError(505, "this server speaks HTTP/1.1")
    if len(event.target) > limits.MAX_TARGET_BYTES:
        raise HttpError(414, f"the path and query may have at most {limits.MAX_TARGET_BYTES} bytes")
    headers = _headers_of(event)
    is_http_1_0 = event.http_version == b"1.0"
    is_chunked = "transfer-encoding" in headers
    if is_chunked and (is_http_1_0 or "content-length" in headers):
        raise HttpError(400, "Transfer-Encoding requires HTTP/1.1, and excludes Content-Length")
    target = event.target.decode()
    if absolute := _ABSOLUTE_FORM.match(target):
        target = "/" + target[absolute.end() :].removeprefix("/")
    if not target.startswith("/"):
        raise HttpError(400, "the path must begin with a slash")
    path, _, query = target.partition("?")
    length = None if is_chunked else int(headers.get("content-length", 0))
    if (length or 0) > limits.MAX_CONTENT_LENGTH:
        raise HttpError(413, "the Content-Length is larger than any file can be", "too_large")
    return Head(event.method.decode(), path, query, headers, length, parser if is_chunked else None, is_http_1_0)


def _headers_of(event: h11.Request) -> dict[str, str]:
    if len(event.headers) > limits.MAX_HEADERS:
        raise HttpError(431, f"a request may have at most {limits.MAX_HEADERS} headers")
    headers: dict[str, str] = {}
    for raw_name, raw_value in event.headers:
        name = raw_name.decode()
        value = raw_value.decode("latin-1")
        if name in headers:
            if name in _SINGLE:
                raise HttpError(400, f"the header {name} may occur only once")
            value = headers[name] + ("; " if name == "cookie" else ", ") + value
        headers[name] = value
    if "host" in headers and not _HOST.fullmatch(headers["host"]):
        raise HttpError(400, "the Host header is not a host name or address")
    return headers


def parse_query(query: str | bytes, most_fields: int = limits.MAX_QUERY_FIELDS) -> list[tuple[str, str]]:
    """Returns the fields of a query or a form. Bytes that are not UTF-8 become lone surrogates. Raises HttpError."""
    raw = query.encode() if isinstance(query, str) else query
    if raw.count(b"&") >= most_fields:
        raise HttpError(400, f"a request may have at most {most_fields} parameters")
    pairs = (field.replace(b"+", b" ").partition(b"=") for field in raw.split(b"&") if field)
    return [(_text(name), _text(value)) for name, _, value in pairs]


def _text(encoded: bytes) -> str:
    return unquote_to_bytes(encoded).decode("utf-8", "surrogateescape")


def decode_path(encoded: str) -> bytes:
    """Returns the bytes of a percent-encoded path. Raises HttpError for anything that could be read in two ways."""
    if "%2f" in encoded.lower():
        raise HttpError(400, "a name cannot contain an encoded slash (%2F)", "bad_name")
    return checked_path(unquote_to_bytes(encoded))


def checked_path(path: bytes) -> bytes:
    """Returns a decoded path with a leading slash. Raises HttpError if it has a NUL byte or a name "." or ".."."""
    names = path.split(b"/")
    if b"\0" in path or b"." in names or b".." in names:
        raise HttpError(400, 'a path cannot contain ".", ".." or a NUL byte', "bad_name")
    return path if path.startswith(b"/") else b"/" + path
