"""Shows names that are not UTF-8 to clients that expect UTF-8, without I/O.

Names are stored as bytes. ftplib and aioftp fail on a listing that is not UTF-8, and never say that they expect it.
The non-ASCII bytes of such a name are therefore shown in hexadecimal, as in "M=x=E4=rz", and converted back in
commands. That form is ASCII, so it also survives clients with any other encoding, URLs and shells. If a name really has
such a sequence, its "=" is escaped. Unlike a conversion from Latin-1, this needs no lookup, and two files never get the
same name.
"""

from __future__ import annotations

import re

_ESCAPE = re.compile(rb"=x=((?:[89A-F][0-9A-F]|3D)+)=")
_MARKER = re.compile(rb"=(?=x)")
_MARKER_OR_HIGH = re.compile(rb"=(?=x)|[\x80-\xff]+")


def is_utf8(text: bytes) -> bool:
    """Returns whether the bytes are valid UTF-8."""
    try:
        text.decode()
    except UnicodeDecodeError:
        return False
    return True


def to_client(line: bytes, *, is_raw: bool) -> bytes:
    """Returns a line as it is sent. With `is_raw`, the client gets names in other encodings unchanged."""
    if line.isascii() and b"=x=" not in line:
        return line
    return b"/".join(_shown(name, is_raw) for name in line.split(b"/"))


def from_client(argument: bytes) -> bytes:
    """Returns an argument with its names as they are stored."""
    return _ESCAPE.sub(lambda escape: bytes.fromhex(escape[1].decode()), argument)


def _shown(name: bytes, is_raw: bool) -> bytes:
    if is_raw or is_utf8(name):
        return _MARKER.sub(_escaped, name) if _ESCAPE.search(name) else name
    return _MARKER_OR_HIGH.sub(_escaped, name)


def _escaped(found: re.Match[bytes]) -> bytes:
    return b"=x=%s=" % found[0].hex().upper().encode()
