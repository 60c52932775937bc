"""Shows names that are not UTF-8 to clients that expect UTF-8, without I/O.

Names are stored as bytes. ftplib and aioftp fail on a listing that is not UTF-8, and never say that they expect it.
Each invalid byte is therefore shown as the private-use character U+EF00 plus its value, and converted back in commands.
If a name really has such a character, its three bytes are shown in that way. Unlike a conversion from Latin-1, this
needs no lookup, and two files never get the same name.
"""

from __future__ import annotations

import re

_BASE, _SURROGATE_BASE, _HIGH_BYTES = 0xEF00, 0xDC00, range(0x80, 0x100)
_ESCAPE = re.compile(rb"\xee[\xbe\xbf][\x80-\xbf]")
_ESCAPES = {_SURROGATE_BASE + byte: chr(_BASE + byte) for byte in _HIGH_BYTES} | {
    _BASE + byte: "".join(chr(_BASE + part) for part in chr(_BASE + byte).encode()) for byte in _HIGH_BYTES}


def is_utf8(text: bytes) -> bool:
    """Returns whether the bytes are valid UTF-8."""
    try:
        text.decode()
    except UnicodeDecodeError:
        return False
    return True


def to_client(line: bytes, *, is_raw: bool) -> bytes:
    """Returns a line as it is sent. With `is_raw`, the client gets names in other encodings unchanged."""
    is_unchanged = _ESCAPE.search(line) is None if is_utf8(line) else is_raw
    return line if is_unchanged else line.decode("utf-8", "surrogateescape").translate(_ESCAPES).encode()


def from_client(argument: bytes) -> bytes:
    """Returns an argument with its names as they are stored."""
    return b"/".join(_ESCAPE.sub(_byte_of, name) if is_utf8(name) else name for name in argument.split(b"/"))


def _byte_of(escape: re.Match[bytes]) -> bytes:
    return bytes([ord(escape[0].decode()) - _BASE])
