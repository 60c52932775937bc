"""Replies, and the reply for each error of the file layer."""

from __future__ import annotations

import textwrap
from collections.abc import Sequence
from typing import NamedTuple

from raftmft.core.fs.blocks import TOO_LATE
from raftmft.core.outcome import Code
from raftmft.files.errors import CannotResume, Refused, is_scanner_outage
from raftmft.files.failures import LOST, message_of, reason_of

_WITHOUT_LINE_BREAKS = bytes.maketrans(b"\r\n\0", b"???")
_CODES = {
    "not found": 550,
    "exists": 550,
    "permission": 550,
    "retention": 550,
    "scan result": 550,
    "invalid": 550,
    "name not allowed": 553,
    "quota": 552,
    "too large": 552,
    "no space": 452,
    "limit": 450,
    "conflict": 450,
    "unavailable": 451,
    LOST: 451,
    "error": 451,
}
"""By the reason that the audit log also records (core/audit/kinds.py). Clients repeat a command after 4xx."""

MAX_MESSAGE_LINE_CHARS = 200
"""Clients read a line into a buffer, which may have only 1,024 bytes."""


class FtpReply(NamedTuple):
    """A reply. With `lines`, `text` is the first line of a multi-line reply."""

    code: int
    text: str | bytes
    lines: Sequence[bytes] = ()
    preamble: bytes = b""

    def preceded_by(self, message: str) -> FtpReply:
        """Returns the reply with a message before it. Each line has the code, which simple clients rely on."""
        lines = [part for line in message.splitlines() for part in textwrap.wrap(line, MAX_MESSAGE_LINE_CHARS) or [""]]
        return self._replace(preamble=b"".join(b"%d-%s\r\n" % (self.code, one_line(line)) for line in lines))

    def encode(self) -> bytes:
        """Returns the bytes to send. No text can end a line or the reply."""
        if not self.lines:
            return b"%s%d %s\r\n" % (self.preamble, self.code, one_line(self.text))
        return b"%d-%s\r\n%s%d End\r\n" % (self.code, one_line(self.text), inner_lines(self.lines), self.code)


class CommandFailed(Exception):
    """Ends a command with a reply. After 421, the connection is closed."""

    def __init__(self, code: int, text: str) -> None:
        super().__init__(text)
        self.reply = FtpReply(code, text)


def one_line(text: str | bytes) -> bytes:
    """Replaces line breaks with question marks, as `ls` does. Other bytes are kept, since clients send names back."""
    return (text.encode("utf-8", "replace") if isinstance(text, str) else text).translate(_WITHOUT_LINE_BREAKS)


def inner_lines(lines: Sequence[bytes]) -> bytes:
    """Returns lines within a multi-line reply. Each begins with a space, so that none can look like the last."""
    return b"".join(b" %s\r\n" % one_line(line) for line in lines)


def quoted(path: bytes) -> bytes:
    """Returns a path as PWD and MKD report it (RFC 959, appendix II)."""
    return b'"%s"' % path.replace(b'"', b'""')


def reply_for(error: Exception) -> FtpReply:
    """Returns the reply to one of FILE_ERRORS."""
    if isinstance(error, CannotResume) or str(error) == TOO_LATE:
        return FtpReply(554, str(error))
    if is_scanner_outage(error):
        return FtpReply(451, message_of(error))
    is_permanent = isinstance(error, Refused) and error.code == Code.NOT_EMPTY
    return FtpReply(550 if is_permanent else _CODES.get(reason_of(error), 451), message_of(error))
