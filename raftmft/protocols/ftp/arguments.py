"""Parses the arguments of commands, without I/O. Each function raises CommandFailed for a malformed one."""

from __future__ import annotations

import ipaddress
import re
from datetime import UTC, datetime
from typing import NamedTuple

from raftmft.core.manifest import MAX_FILE_SIZE
from raftmft.protocols.ftp.replies import CommandFailed

LATEST_S = (1 << 32) - 1
"""The latest time that SFTP clients can be shown."""
_PORT = re.compile(rb",".join([rb" *(\d{1,3}) *"] * 6))
_TIME = re.compile(rb"(\d{4})(\d\d)(\d\d)(\d\d)(\d\d)(\d\d)(?:\.\d+)? (.+)", re.DOTALL)
_UTIME_LAST = re.compile(rb"(.+) \d{14} (\d{14}) \d{14} UTC", re.DOTALL)
_WITHOUT_SECONDS = re.compile(rb"\A\d{12}(?= )")
_EXTENSION = re.compile(rb"(?<=[^/])(?:\.[A-Za-z]{2,4}){0,2}\.[^./]+\Z")
_MODE = re.compile(rb"0*([0-7]{1,4}) (.+)", re.DOTALL)
_FLAGS = re.compile(rb"-([A-Za-z1]+)(?: |\Z)")


class ListArgument(NamedTuple):
    """The argument of LIST, NLST or STAT. `flags` are the letters of options as `ls` has them."""

    flags: bytes
    path: bytes


def word(argument: bytes) -> str:
    """Returns keywords in capitals, separated by single spaces."""
    return b" ".join(argument.upper().split()).decode("ascii", "replace")


def offset(argument: bytes) -> int:
    """Parses the argument of REST."""
    digits = argument.strip()
    if not digits.isdigit() or len(digits) > 20 or int(digits) > MAX_FILE_SIZE:
        raise CommandFailed(501, "REST needs a number of bytes")
    return int(digits)


def host_and_port(argument: bytes) -> tuple[str, int]:
    """Parses the argument of PORT."""
    match = _PORT.fullmatch(argument)
    numbers = [int(number) for number in match.groups()] if match else []
    if not numbers or max(numbers) > 255:
        raise CommandFailed(501, "PORT needs an address and a port, such as 192,0,2,1,195,80")
    return ".".join(map(str, numbers[:4])), numbers[4] << 8 | numbers[5]


def extended_host_and_port(argument: bytes) -> tuple[str, int]:
    """Parses the argument of EPRT (RFC 2428)."""
    text = argument.strip().decode("ascii", "replace")
    try:
        before, family, host, port, after = text.split(text[:1])
        if family not in ("1", "2"):
            raise CommandFailed(522, "Network protocol not supported, use (1,2)")
        address = ipaddress.IPv4Address(host) if family == "1" else ipaddress.IPv6Address(host)
        if before or after or "%" in host or not port.isdigit() or int(port) > 65535:
            raise ValueError
    except ValueError:
        raise CommandFailed(501, "EPRT needs an address and a port, such as |1|192.0.2.1|50000|") from None
    return str(address), int(port)


def time_and_path(argument: bytes) -> tuple[int, bytes]:
    """Parses the argument of MFMT. The time is in seconds since the epoch."""
    if match := _TIME.fullmatch(argument):
        year, month, day, hour, minute, second = map(int, match.groups()[:6])
        try:
            seconds = int(datetime(year, month, day, hour, minute, min(second, 59), tzinfo=UTC).timestamp())
        except ValueError:
            seconds = -1
        if 0 <= seconds <= LATEST_S:
            return seconds, match[7]
    raise CommandFailed(501, "This command needs a time in UTC from 1970 to 2105, as YYYYMMDDHHMMSS, and a name")


def begins_with_time(argument: bytes) -> bool:
    """Returns whether an argument has the form of MFMT's."""
    return _TIME.fullmatch(argument) is not None


def utime_as_mfmt(argument: bytes) -> bytes:
    """Converts the argument of SITE UTIME: "TIME NAME", or "NAME ACCESSED MODIFIED CREATED UTC"."""
    if match := _UTIME_LAST.fullmatch(argument):
        return match[2] + b" " + match[1]
    return _WITHOUT_SECONDS.sub(rb"\g<0>00", argument)


def stem_and_extension(argument: bytes) -> tuple[bytes, bytes]:
    """Splits the argument of STOU, which need not have a name, before an extension such as .csv or .tar.gz."""
    if match := _EXTENSION.search(argument):
        return argument[: match.start()], match[0]
    return argument if argument.rpartition(b"/")[2] else argument + b"upload", b""


def mode_and_path(argument: bytes) -> tuple[int, bytes]:
    """Parses the argument of SITE CHMOD."""
    match = _MODE.fullmatch(argument)
    if match is None:
        raise CommandFailed(501, "SITE CHMOD needs an octal mode and a name")
    return int(match[1], 8), match[2]


def flags_and_path(argument: bytes) -> ListArgument:
    """Parses the argument of a listing. A name that looks like options can be given as "./-name"."""
    flags = b""
    position = 0
    while match := _FLAGS.match(argument, position):
        flags = flags + match[1]
        position = match.end()
    return ListArgument(flags, argument[position:])
