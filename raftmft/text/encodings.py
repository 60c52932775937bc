"""Text out of bytes, as editors, Windows and mail programs save it: what they add is no part of what was meant."""

from __future__ import annotations

import codecs
import re

_MARKS = ((codecs.BOM_UTF8, "utf-8"), (codecs.BOM_UTF32_LE, "utf-32-le"), (codecs.BOM_UTF32_BE, "utf-32-be"),
          (codecs.BOM_UTF16_LE, "utf-16-le"), (codecs.BOM_UTF16_BE, "utf-16-be"))
_QUOTED = re.compile(r"^(?:[ \t]*>)+[ \t]?|\x1b\[[0-9;]*[A-Za-z]", re.MULTILINE)


def text_of_bytes(data: bytes, *, other: str | None = None) -> str:
    r"""The text, with \n at the ends of lines and no byte-order mark: UTF-8, or UTF-16 and UTF-32, with or without the
    mark. What is neither is read by the code page `other`, if one is given: for texts where only comments can have such
    characters. ValueError with one line otherwise.
    """
    mark, encoding = next(((mark, name) for mark, name in _MARKS if data.startswith(mark)), (b"", _without_mark(data)))
    try:
        text = data[len(mark):].decode(encoding)
    except UnicodeDecodeError as error:
        if other is None or encoding != "utf-8":
            line = data[:error.start].count(b"\n") + 1
            raise ValueError(f"line {line} is no {encoding.upper()} text; save it as UTF-8") from None
        text = data.decode(other, "replace")
    return text.replace("\r\n", "\n").replace("\r", "\n")


def unquoted(text: str) -> str:
    """The text without the "> " that mail programs put before the lines that they quote, and without the colours of a
    terminal.
    """
    return _QUOTED.sub("", text)


def line_of(text: str) -> str:
    """The one line of a text, as it is, without blank ones around it. ValueError if there are several."""
    lines = text.split("\n")
    filled = [line for line in lines if line.strip()]
    if len(filled) > 1:
        raise ValueError(f"there are {len(filled)} lines; give one line")
    return filled[0] if filled else lines[0]


def _without_mark(data: bytes) -> str:
    """UTF-16 has a zero in every other byte of what everybody's keyboard has."""
    for first, encoding in ((1, "utf-16-le"), (0, "utf-16-be")):
        zeros = data[first::2].count(0)
        if len(data) % 2 == 0 and zeros > len(data) // 4 and data[1 - first::2].count(0) <= zeros // 4:
            return encoding
    return "utf-8"
