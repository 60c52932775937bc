"""Splits the bytes of a control connection into commands (RFC 959), without I/O.

A line ends with LF, with or without CR before it. The verb is followed by one space, and everything after that is the
argument, so a name may begin or end with spaces. Arguments are bytes, and their encoding is not interpreted.

The control connection is formally a Telnet connection, of which clients use three things:

- Before ABOR, they send "interrupt process" and "data mark", parts of which may be lost as urgent data. Telnet commands
  before the verb are therefore dropped.
- Some double the byte 0xFF in names (RFC 2640), and others do not. It is undoubled if it occurs only in pairs.
- CR in a name is followed by NUL.
"""

from __future__ import annotations

import re
from typing import NamedTuple

from raftmft.protocols.ftp.limits import MAX_LINE_BYTES

_IAC = b"\xff"
_LINE = re.compile(rb"(?:\xff[\xfb-\xfe][^\xf0-\xff]|[\xf0-\xff])*([A-Za-z][A-Za-z0-9]{2,7})(?: (.*))?", re.DOTALL)
_STRAY_CONTROL = re.compile(rb"\r(?!\0)|(?<!\r)\0")


class Command(NamedTuple):
    """`verb` is in capitals, or "" if the line is malformed."""

    verb: str
    argument: bytes = b""


MALFORMED = Command("")


class LineTooLong(Exception):
    """The connection cannot continue, because the rest of the line would be taken for a command."""


class CommandParser:
    """Call `next` until it returns None before each `feed`. It then keeps at most one line and one piece."""

    def __init__(self) -> None:
        self._buffer = bytearray()

    @property
    def has_input(self) -> bool:
        """Whether bytes follow the last command that was returned."""
        return bool(self._buffer)

    def feed(self, data: bytes | memoryview) -> None:
        """Adds received bytes."""
        self._buffer += data

    def next(self) -> Command | None:
        """Returns the next command, or None if its line is not complete yet. Raises LineTooLong."""
        end = self._buffer.find(b"\n", 0, MAX_LINE_BYTES)
        if end < 0:
            if len(self._buffer) >= MAX_LINE_BYTES:
                raise LineTooLong(f"a command has at most {MAX_LINE_BYTES} bytes")
            return None
        line = bytes(self._buffer[:end])
        del self._buffer[: end + 1]
        return _parse(line.rstrip(b"\r"))


def _parse(line: bytes) -> Command:
    match = _LINE.fullmatch(line)
    if match is None:
        return MALFORMED
    argument = match[2] or b""
    if _STRAY_CONTROL.search(argument):
        return MALFORMED
    if _IAC not in argument.replace(_IAC * 2, b""):
        argument = argument.replace(_IAC * 2, _IAC)
    return Command(match[1].decode().upper(), argument.replace(b"\r\0", b"\r"))
