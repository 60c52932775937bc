"""Decodes text as saved by editors, Windows tools and mail programs, and removes the markup that they add."""

from __future__ import annotations

import codecs
import re

_MARKS = (
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF32_LE, "utf-32-le"),
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)
_QUOTED = re.compile(r"^(?:[ \t]*>)+[ \t]?|\x1b\[[0-9;]*[A-Za-z]", re.MULTILINE)


def text_of_bytes(data: bytes, *, other: str | None = None) -> str:
    r"""Decodes UTF-8, UTF-16 or UTF-32, removes the byte order mark, and converts line endings to \n.

    UTF-32 needs a byte order mark; UTF-16 is also detected without one. Invalid UTF-8 is decoded with the code page
    `other`, if given, which is meant for files in which only comments can contain non-ASCII characters. Otherwise,
    invalid data raises ValueError with a one-line message.
    """
    mark, encoding = next(((mark, name) for mark, name in _MARKS if data.startswith(mark)), (b"", _without_mark(data)))
    try:
        text = data[len(mark) :].decode(encoding)
    except UnicodeDecodeError as error:
        if other is None or encoding != "utf-8":
            line = data[: error.start].count(b"\n") + 1
            raise ValueError(f"line {line} is no {encoding.upper()} text; save it as UTF-8") from None
        text = data.decode(other, "replace")
    return text.replace("\r\n", "\n").replace("\r", "\n")


def unquoted(text: str) -> str:
    """Removes the "> " prefixes of quoted mail, and terminal escape sequences such as colors."""
    return _QUOTED.sub("", text)


def line_of(text: str) -> str:
    """Returns the only non-blank line of a text, unchanged. Raises ValueError if there are several."""
    lines = text.split("\n")
    filled = [line for line in lines if line.strip()]
    if len(filled) > 1:
        raise ValueError(f"there are {len(filled)} lines; give one line")
    return filled[0] if filled else lines[0]


def _without_mark(data: bytes) -> str:
    """Guesses the encoding of data without a byte order mark. In UTF-16, every other byte of ASCII text is zero."""
    for first, encoding in ((1, "utf-16-le"), (0, "utf-16-be")):
        zeros = data[first::2].count(0)
        if len(data) % 2 == 0 and zeros > len(data) // 4 and data[1 - first :: 2].count(0) <= zeros // 4:
            return encoding
    return "utf-8"
