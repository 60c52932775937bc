"""Validators, conditional requests and ranges, as in RFC 9110, sections 8.8, 13 and 14.

A file's entity tag is its version: the Raft index at which its content was published. It is therefore the same on all
nodes, and changes with every upload. Clients can set modification times, so a date is never a strong validator.
"""

from __future__ import annotations

import re
import time
from collections.abc import Mapping
from datetime import UTC, datetime
from email.utils import formatdate
from typing import NamedTuple

from raftmft.core.fs.commands import Precondition
from raftmft.protocols.https.http.responses import HttpError

MAX_TAGS = 64
CONDITIONAL_HEADERS = frozenset({"if-match", "if-none-match", "if-modified-since", "if-unmodified-since"})
_TAG = re.compile(r'[ \t,]*(W/)?"([\x21\x23-\x7e\x80-\xff]*)"[ \t]*(?:,|\Z)')
_VERSION = re.compile("[1-9a-f][0-9a-f]{0,14}")
_RANGE = re.compile(r"bytes=[ \t,]*([0-9]*)-([0-9]*)[ \t,]*", re.IGNORECASE | re.ASCII)
_MAX_DIGITS = 19
_MONTHS = "Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec".split()
_MONTH = f"(?P<month>{'|'.join(_MONTHS)})"
_CLOCK = r"(?P<hour>\d\d):(?P<minute>\d\d):(?P<second>\d\d)"
_DATES = [
    re.compile(pattern, re.ASCII)
    for pattern in (
        rf"[A-Z][a-z]{{2}}, (?P<day>\d\d) {_MONTH} (?P<year>\d{{4}}) {_CLOCK} GMT",
        rf"[A-Z][a-z]{{2,5}}day, (?P<day>\d\d)-{_MONTH}-(?P<year>\d\d) {_CLOCK} GMT",
        rf"[A-Z][a-z]{{2}} {_MONTH} (?P<day>[ \d]\d) {_CLOCK} (?P<year>\d{{4}})",
    )
]
"""IMF-fixdate, and the two obsolete formats that a server must accept."""


class ByteRange(NamedTuple):
    """The offsets of the first byte, and of the one after the last."""

    start: int
    end: int


def entity_tag(version: int) -> str:
    """Returns the strong entity tag of a file's version."""
    return f'"{version:x}"'


def last_modified(mtime: int) -> str:
    """Returns the value of Last-Modified, which must not be in the future."""
    return formatdate(min(mtime, int(time.time())), usegmt=True)


def parse_date(text: str) -> int | None:
    """Returns an HTTP date in seconds since 1970, or None if it is not valid."""
    match = next(filter(None, (pattern.fullmatch(text) for pattern in _DATES)), None)
    if match is None:
        return None
    year = int(match["year"])
    if len(match["year"]) == 2:  # at most 50 years in the future
        latest = time.gmtime().tm_year + 50
        year = latest - (latest - year) % 100
    try:
        return int(
            datetime(
                year,
                _MONTHS.index(match["month"]) + 1,
                int(match["day"]),
                int(match["hour"]),
                int(match["minute"]),
                min(59, int(match["second"])),
                tzinfo=UTC,
            ).timestamp()
        )
    except ValueError:
        return None


def parse_tags(text: str, *, accepts_weak: bool) -> tuple[int, ...]:
    """Returns the versions in a list of entity tags. Tags that this server never issues are omitted.

    Raises HttpError for a malformed list, because ignoring it could overwrite what the client wanted to protect.
    """
    versions = []
    position = 0
    text = text.rstrip(" \t,")
    for _ in range(MAX_TAGS):
        if (match := _TAG.match(text, position)) is None:
            break
        position = match.end()
        if _VERSION.fullmatch(match[2]) and (accepts_weak or not match[1]):
            versions.append(int(match[2], 16))
    if position < len(text):
        raise HttpError(
            400, f'If-Match and If-None-Match take * or up to {MAX_TAGS} entity tags in quotes, like "1f"', "invalid"
        )
    return tuple(versions)


def precondition_of(headers: Mapping[str, str]) -> Precondition | None:
    """Returns the precondition of a request, or None if it has none. Raises HttpError."""
    if CONDITIONAL_HEADERS.isdisjoint(headers):
        return None
    match = headers.get("if-match")
    none_match = headers.get("if-none-match", "")
    condition = Precondition(
        must_exist=match is not None,
        must_be_absent=none_match == "*",
        one_of=None if match is None or match == "*" else parse_tags(match, accepts_weak=False),
        none_of=() if none_match == "*" else parse_tags(none_match, accepts_weak=True),
        unmodified_since=parse_date(headers.get("if-unmodified-since", "")) if match is None else None,
    )
    return None if condition == Precondition() else condition


def precondition_of_change(headers: Mapping[str, str]) -> Precondition | None:
    """Like `precondition_of`, but refuses an invalid date, since ignoring it could destroy what it should protect."""
    if headers.get("if-unmodified-since") and parse_date(headers["if-unmodified-since"]) is None:
        raise HttpError(400, "If-Unmodified-Since must be a date like Mon, 01 Jun 2026 04:00:12 GMT", "invalid")
    return precondition_of(headers)


def check_unconditional(headers: Mapping[str, str]) -> None:
    """Raises HttpError if a request that cannot be conditional has a precondition."""
    if precondition_of_change(headers) is not None:
        raise HttpError(
            400,
            "preconditions apply only to downloads, PUT, form uploads and DELETE at /files; omit the If- headers",
            "invalid",
        )


def precondition_failed() -> HttpError:
    """Returns the error for a precondition that does not hold."""
    return HttpError(412, "the precondition does not hold for the current version; get its ETag with HEAD")


def is_not_modified(headers: Mapping[str, str], version: int, mtime: int) -> bool:
    """Returns whether a GET or HEAD is answered with 304. Raises HttpError if a precondition fails."""
    condition = precondition_of(headers) or Precondition()
    if not Precondition(one_of=condition.one_of, unmodified_since=condition.unmodified_since).holds_for(version, mtime):
        raise precondition_failed()
    if "if-none-match" in headers:
        return condition.must_be_absent or version in condition.none_of
    since = parse_date(headers.get("if-modified-since", ""))
    return since is not None and mtime <= since


def range_of(headers: Mapping[str, str], version: int, size: int) -> ByteRange | None:
    """Returns the range that a GET asks for, or None for the whole file. Raises HttpError if it is unsatisfiable.

    A server may ignore Range. This one does so for several ranges, for other units, and for malformed values.
    """
    match = _RANGE.fullmatch(headers.get("range", ""))
    if match is None or not any(match.groups()) or headers.get("if-range", entity_tag(version)) != entity_tag(version):
        return None
    first, last = (int(digits.lstrip("0")[:_MAX_DIGITS] or "0") if digits else None for digits in match.groups())
    if first is None:
        if last and not size:
            return None  # satisfiable, but Content-Range cannot describe an empty range
        wanted = ByteRange(max(0, size - (last or 0)), size)
    elif last is not None and last < first:
        return None
    else:
        wanted = ByteRange(first, size if last is None else min(size, last + 1))
    if wanted.start >= size:
        raise HttpError(
            416,
            f"the range is outside the file, which has {size} bytes",
            "range_not_satisfiable",
            {"content-range": f"bytes */{size}"},
        )
    return wanted
