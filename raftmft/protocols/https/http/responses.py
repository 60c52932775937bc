"""Responses, errors and the headers that every response has."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from email.utils import formatdate
from functools import lru_cache
from http import HTTPStatus

Headers = Mapping[str, str | list[str]]
"""Header values by name, in any letter case. A list stands for several lines, as Set-Cookie needs."""

DEFAULT_HEADERS = {
    "content-security-policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; "
    "connect-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'; "
    "require-trusted-types-for 'script'",
    "x-content-type-options": "nosniff",
    "referrer-policy": "same-origin",
    "cache-control": "no-store",
    "cross-origin-opener-policy": "same-origin",
    "cross-origin-resource-policy": "same-origin",
}
"""Added to every response that does not set them itself."""
_HEADER_LINE = re.compile(r"[a-z0-9-]+: [\x20-\x7e]*")
_FRAMING = frozenset({"content-length", "transfer-encoding", "connection"})
_PHRASES = {status.value: status.phrase for status in HTTPStatus} | {460: "Checksum Mismatch"}


@dataclass(slots=True)
class Response:
    """A complete response. The connection adds Content-Length."""

    status: int
    body: bytes = b""
    headers: Headers = field(default_factory=dict)


class HttpError(Exception):
    """Ends a request with a status and {"error": message, "code": code}. The default code is the status's name."""

    def __init__(self, status: int, message: str, code: str = "", headers: Headers | None = None) -> None:
        super().__init__(message)
        self.status = status
        self.headers = dict(headers or {})
        self.code = str(code) or _PHRASES.get(status, "error").lower().replace(" ", "_").replace("-", "_")

    def response(self) -> Response:
        """Returns the response for the client."""
        # The message may quote the request, including bytes that are not UTF-8.
        line = " ".join(str(self).split()).encode("utf-8", "replace").decode()
        return json_response({"error": line, "code": self.code}, self.status, self.headers)


def json_response(value: object, status: int = 200, headers: Headers | None = None) -> Response:
    """Returns a value as JSON."""
    body = json.dumps(value, separators=(",", ":")).encode() + b"\n"
    return Response(status, body, {"content-type": "application/json", **(headers or {})})


def has_body(status: int) -> bool:
    """Returns whether a response with this status has a body, even an empty one."""
    return status not in (204, 304)


def encode_head(status: int, headers: Headers, framing: list[str]) -> bytes:
    """Returns the status line and the headers. `framing` has the header lines that the connection decides.

    Raises ValueError if a value is not printable ASCII, so that text of a user can never add a header.
    """
    own = {name.lower(): value for name, value in headers.items()}
    lines = [
        f"{name}: {value}"
        for name, values in own.items()
        if name not in _FRAMING
        for value in ([values] if isinstance(values, str) else values)
    ]
    if not all(map(_HEADER_LINE.fullmatch, lines)):
        raise ValueError("a response header is not printable ASCII")
    defaults = [f"{name}: {value}" for name, value in DEFAULT_HEADERS.items() if name not in own]
    return "\r\n".join(
        [
            f"HTTP/1.1 {status} {_PHRASES.get(status, 'Error')}",
            f"date: {_date(int(time.time()))}",
            *lines,
            *framing,
            *defaults,
            "",
            "",
        ]
    ).encode()


@lru_cache(1)
def _date(seconds: int) -> str:
    return formatdate(seconds, usegmt=True)
