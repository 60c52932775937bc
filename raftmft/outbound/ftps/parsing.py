"""Parses the replies and listings of an FTP server (RFC 959, 2428 and 3659). Nothing in them is trusted."""

from __future__ import annotations

import re
from datetime import UTC, datetime
from enum import Enum, auto
from typing import NamedTuple

_EXTENDED_PORT = re.compile(r"\(([!-~])\1\1([0-9]{1,5})\1\)")
_PORT = re.compile(r"(?:[0-9]{1,3}, ?){4}([0-9]{1,3}), ?([0-9]{1,3})")
_QUOTED = re.compile(r'"((?:[^"]|"")*)"')
_TIME = re.compile(r"([0-9]{4})" + r"([0-9]{2})" * 5 + r"(?:\.[0-9]+)?")
_SIZE = re.compile(r"[0-9]{1,18}")
# The size and the date end the columns, whose number varies. Exactly one space precedes the name.
_UNIX_MODE = re.compile(rb"[-dlbcps][-rwxsStTlL]{9}")
_UNIX_DATE = re.compile(rb" [0-9]{1,18} +(?:[A-Za-z]{3} +[0-9]{1,2} +(?:[0-9]{1,2}:[0-9]{2}|[0-9]{4})"
                        rb"|[0-9]{4}-[0-9]{2}-[0-9]{2} [0-9]{2}:[0-9]{2}) ")
_DOS_COLUMNS = re.compile(rb"[0-9]{2}-[0-9]{2}-[0-9]{2,4} +[0-9]{2}:[0-9]{2}(?:[AP]M)? +"
                          rb"(?:<(DIR|JUNCTION|SYMLINKD?)> +|([0-9]{1,18}) )")
_TOTAL = re.compile(rb"total [0-9]+")
_MISSING = re.compile(r"no such|not found|no files|n[o']t exist|cannot find|can't find", re.IGNORECASE)
_DENIED = re.compile(r"denied|permission|not permitted|not allowed|forbidden|no access", re.IGNORECASE)


class Kind(Enum):
    """What a name in a listing is. OTHER is a symbolic link, a special file, or the directory or its parent."""

    FILE = auto()
    DIRECTORY = auto()
    OTHER = auto()
    UNKNOWN = auto()


class Listed(NamedTuple):
    """A line of a listing. Only MLSD has an `mtime`: the dates of LIST lose their time of day after six months."""

    name: bytes
    kind: Kind
    size: int | None = None
    mtime: int | None = None


def passive_port(text: str, *, is_extended: bool) -> int | None:
    """Returns the port in the reply to EPSV or PASV. The address in the reply to PASV is ignored."""
    if not (match := (_EXTENDED_PORT if is_extended else _PORT).search(text)):
        return None
    port = int(match[2]) if is_extended else int(match[1]) * 256 + int(match[2])
    return port if 0 < port < 1 << 16 else None


def directory_in(text: str) -> str:
    """Returns the path in the reply to PWD, or ""."""
    match = _QUOTED.search(text)
    return match[1].replace('""', '"') if match else ""


def size_of(text: str) -> int | None:
    """Parses the reply to SIZE, or a size fact."""
    return int(text) if _SIZE.fullmatch(text := text.strip()) else None


def time_of(text: str) -> int | None:
    """Parses the reply to MDTM, or a modify fact, into whole seconds since 1970."""
    if not (match := _TIME.fullmatch(text.strip())):
        return None
    year, month, day, hour, minute, second = map(int, match.groups())
    try:
        return int(datetime(year, month, day, hour, minute, min(second, 59), tzinfo=UTC).timestamp())
    except ValueError:
        return None


def says_missing(text: str) -> bool:
    """Whether a refusal clearly means that the name does not exist. The code 550 alone can mean anything."""
    return bool(_MISSING.search(text)) and not _DENIED.search(text)


def says_denied(text: str) -> bool:
    """Whether a refusal clearly means that the user lacks a right."""
    return bool(_DENIED.search(text)) and not _MISSING.search(text)


def lines_of(listing: bytes) -> list[bytes]:
    """Returns the lines that are not empty. Some servers end them with LF only."""
    lines = listing.split(b"\r\n" if listing.endswith(b"\r\n") else b"\n")
    return [line for line in lines if line]


def facts_of(line: bytes) -> Listed | None:
    """Parses a line of MLSD or MLST. Returns None if it is malformed."""
    text, separator, name = line.partition(b"; ")
    if line.startswith(b" "):  # a name without facts
        return Listed(line[1:], Kind.UNKNOWN)
    if not separator or not name:
        return None
    pairs = (fact.partition("=") for fact in text.decode("latin-1").lower().split(";"))
    facts = {key: value for key, _, value in pairs}
    kind = {"file": Kind.FILE, "dir": Kind.DIRECTORY, "": Kind.UNKNOWN}.get(facts.get("type", ""), Kind.OTHER)
    return Listed(name, kind, size_of(facts.get("size", "")), time_of(facts.get("modify", "")))


def long_listing_of(lines: list[bytes]) -> list[Listed] | None:
    """Parses the output of LIST in the format of Unix or of IIS. Returns None if any line has another format."""
    found = []
    for line in lines:
        if _UNIX_MODE.match(line) and (date := _UNIX_DATE.search(line)):
            kind = {b"-": Kind.FILE, b"d": Kind.DIRECTORY}.get(line[:1], Kind.OTHER)
            name = line[date.end():]
            found.append(Listed(name.partition(b" -> ")[0] if line.startswith(b"l") else name, kind,
                                int(date[0].split()[0])))
        elif columns := _DOS_COLUMNS.match(line):
            kind = Kind.FILE if columns[2] else Kind.DIRECTORY if columns[1] == b"DIR" else Kind.OTHER
            found.append(Listed(line[columns.end():], kind, int(columns[2] or 0)))
        elif not _TOTAL.fullmatch(line):
            return None
    return found
