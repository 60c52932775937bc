"""Reads the parameters of the file API, and formats names and times for JSON and for headers."""

from __future__ import annotations

import re
import time
from functools import lru_cache
from urllib.parse import quote

from raftmft.protocols.https.http.messages import HttpError, HttpRequest
from raftmft.text.file_names import name_for_saving

LATEST_TIME_S = 253_402_300_799
"""The end of the year 9999. ISO 8601 has no standard form for a later time."""
_UNSAFE_IN_QUOTES = re.compile(r'[^\x20-\x7e]|["%;]')


def flag(request: HttpRequest, name: str) -> bool:
    """Returns whether a parameter such as ?recursive is set. Raises HttpError if its value is not a boolean."""
    value = request.query.get(name, "false").lower()
    if value not in ("", "true", "1", "false", "0"):
        raise HttpError(400, f"the parameter {name} takes no value, or true or false", "invalid")
    return value in ("", "true", "1")


def number(request: HttpRequest, name: str, least: int, most: int) -> int | None:
    """Returns a whole number from the query, or None if it is missing or empty. Raises HttpError."""
    if not (value := request.query.get(name)):
        return None
    if not (re.fullmatch("[0-9]{1,18}", value) and least <= int(value) <= most):
        raise HttpError(400, f"the parameter {name} must be a whole number from {least} to {most}", "invalid")
    return int(value)


def text_of(name: bytes) -> str:
    """Returns a name or path for display. Bytes that are not UTF-8 become U+FFFD, so only an `href` is exact."""
    return name.decode("utf-8", "replace")


@lru_cache(256)
def iso_time(seconds: int) -> str:
    """Returns a time in the format of RFC 3339, in UTC."""
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(max(0, min(seconds, LATEST_TIME_S))))


def attachment_headers(name: bytes, media_type: str = "application/octet-stream") -> dict[str, str]:
    """Returns the headers that make a browser save a user's content, and never run it (RFC 6266 and RFC 8187)."""
    text = name_for_saving(name) or "download"
    plain = _UNSAFE_IN_QUOTES.sub("_", text)
    extended = "" if plain == text else f"; filename*=UTF-8''{quote(text, safe='')}"
    # Without x-accel-buffering, nginx takes a whole file at once, which looks like its delivery.
    return {
        "content-type": media_type,
        "content-disposition": f'attachment; filename="{plain}"{extended}',
        "content-security-policy": "sandbox; default-src 'none'; frame-ancestors 'none'",
        "x-accel-buffering": "no",
    }
