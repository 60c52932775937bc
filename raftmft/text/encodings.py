"""Decodes text as saved by editors, Windows tools and mail programs, and removes the markup that they add."""

from __future__ import annotations

import codecs
import re
from typing import NamedTuple

WINDOWS_1252 = "windows-1252"
LATIN_1 = "iso-8859-1"
_WITHOUT_MARK = ["utf-8", WINDOWS_1252, LATIN_1]
"""Latin-1 accepts any bytes, so the library never goes on to a statistical detector, which would misread passwords."""
_EMPTY = (b"", codecs.BOM_UTF8, codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE, codecs.BOM_UTF32_LE, codecs.BOM_UTF32_BE)
"""For these, the library would log a warning, or return the mark as two letters."""
_QUOTED = re.compile(r"^(?:[ \t]*>)+[ \t]?|\x1b\[[0-9;]*[A-Za-z]", re.MULTILINE)


class Decoded(NamedTuple):
    """A text, and the encoding that it was read in."""

    text: str
    encoding: str


def decode(data: bytes) -> Decoded:
    r"""Decodes a file by its byte order mark, or else as UTF-8, or else as Windows-1252, and ends its lines with \n.

    A file with one of the five bytes that Windows-1252 lacks is read as Latin-1, because often only a comment has
    them. Raises ValueError with a one-line message if the file is not text, or contradicts its byte order mark.
    """
    from bs4.dammit import UnicodeDammit  # slow to import, and most commands and workers read no file

    if data in _EMPTY:
        return Decoded("", "utf-8")
    result = UnicodeDammit(data, user_encodings=_WITHOUT_MARK)
    text = result.unicode_markup or ""
    marked = result.detector.sniffed_encoding
    if marked and marked != result.original_encoding:
        raise ValueError(f"it begins as {marked.upper()} text, but is damaged or mixes encodings; save it as UTF-8")
    if "\0" in text.rstrip("\0"):  # some programs end a certificate like a C string
        line = text.partition("\0")[0].count("\n") + 1
        raise ValueError(
            f"line {line} has zero bytes, as in a binary file or in UTF-16 without a byte order mark; save it as UTF-8"
        )
    return Decoded(text.replace("\r\n", "\n").replace("\r", "\n"), str(result.original_encoding))


def text_of_bytes(data: bytes) -> str:
    """Returns only the text that `decode` finds. Raises ValueError."""
    return decode(data).text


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
