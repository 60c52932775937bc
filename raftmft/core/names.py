"""Validates names and paths, and converts them to text for display and for the audit log."""

from __future__ import annotations

import re

from raftmft.core.command import Path
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse
from raftmft.text.display import one_line

MAX_NAME_BYTES = 255
MAX_PATH_BYTES = 4096
MAX_USER_NAME_BYTES = 64
NAME_RULE = (
    "1 to 64 bytes of printable characters, without slash, backslash or colon, not beginning with '.' or '-' "
    "nor with a space at either end"
)
USER_NAME_RULE = f"a user name has {NAME_RULE}"
TEMPORARY_PREFIX = "test:"
TEMPORARY_NAMES_SQL = f"GLOB '{TEMPORARY_PREFIX}*'"
_NAMES_NO_ENTRY = (b".", b"..")
# Ranges of unprintable or misleading code points. They are listed explicitly because str.isprintable() depends on the
# Unicode tables of the Python version, and all members must reach the same decision.
_UNPRINTABLE = (
    (0x00, 0x1F),
    (0x7F, 0xA0),
    (0xAD, 0xAD),
    (0x200B, 0x200F),
    (0x2028, 0x202F),
    (0x205F, 0x206F),
    (0xD800, 0xDFFF),
    (0xE000, 0xF8FF),
    (0xFDD0, 0xFDEF),
    (0xFEFF, 0xFEFF),
    (0xFFF0, 0xFFFB),
    (0xFFFE, 0xFFFF),
    (0xE0000, 0x10FFFF),
)
_ESCAPED = re.compile(r"\\(?:\\|x[89a-f][0-9a-f]|u[0-9a-f]{4}|)")
_NUMBER = re.compile(rb"(?<=.) \(\d\d?\)\Z", re.DOTALL)
_EXTENSION = re.compile(rb"(?<=.)((\.[A-Za-z]\w{0,3})?\.\w{1,16})?\Z", re.DOTALL)


def check_path(path: Path) -> None:
    """Raises Refuse (BAD_NAME, NAME_TOO_LONG) if the path or one of its names is invalid or too long."""
    total = 0
    for name in path:
        size = len(name)
        total += size + 1
        if size > MAX_NAME_BYTES:
            raise Refuse(Code.NAME_TOO_LONG, f"a name has at most {MAX_NAME_BYTES} bytes, not {size}")
        if not size or name in _NAMES_NO_ENTRY or b"/" in name or b"\0" in name:
            raise Refuse(Code.BAD_NAME, f"'{text_of(name)}' cannot be the name of a file or directory")
    if total > MAX_PATH_BYTES:
        raise Refuse(Code.NAME_TOO_LONG, f"a path has at most {MAX_PATH_BYTES} bytes, not {total}")


def text_of(name: bytes) -> str:
    r"""Returns the name as one line of text that is safe to print.

    The name is decoded as UTF-8. Invalid bytes become \xNN, control and bidirectional characters become \uNNNN, and
    backslashes are doubled, so that different names always give different texts.
    """
    return one_line(name.replace(b"\\", b"\\\\").decode("utf-8", "backslashreplace"))


def bytes_of(text: str) -> bytes:
    r"""Reverses `text_of`. Unescaped characters are taken literally. Raises ValueError for a stray backslash."""

    def one(match: re.Match[str]) -> str:
        escape = match[0]
        if escape == "\\\\":
            return "\\"
        if len(escape) == 4:
            return chr(0xDC00 + int(escape[2:], 16))  # how surrogateescape represents an invalid byte
        if len(escape) == 6:
            return chr(int(escape[2:], 16))
        raise ValueError(f"{text!r} has a backslash that escapes nothing")

    unescaped = _ESCAPED.sub(one, text) if "\\" in text else text
    return unescaped.encode("utf-8", "surrogateescape")


def path_text(path: Path) -> str:
    """Returns the path as its user sees it, such as "/a/b", or "/" for the root."""
    return text_of(b"/" + b"/".join(path))


def numbered(name: bytes, number: int) -> bytes:
    """Returns a name like "report (2).pdf", for a file whose own name is in use."""
    extension = _EXTENSION.search(name)
    assert extension is not None, "the pattern matches the end of any name"
    stem = _NUMBER.sub(b"", name[: extension.start()])
    ending = b" (%d)%b" % (number, extension[0])
    size = MAX_NAME_BYTES - len(ending)
    while 0 < size < len(stem) and stem[size] & 0xC0 == 0x80:  # a UTF-8 sequence must not be split
        size -= 1
    return stem[:size] + ending


def is_temporary_user(name: str) -> bool:
    """Returns whether a name is reserved for the user of a benchmark or drill (identity/temporary_users.py)."""
    return name.startswith(TEMPORARY_PREFIX)


def user_name_problem(name: str) -> str | None:
    """Returns a one-line description of the naming rules if the user name breaks them, and otherwise None."""
    try:
        size = len(name.encode())
    except UnicodeEncodeError:
        return USER_NAME_RULE
    if not 1 <= size <= MAX_USER_NAME_BYTES or name[0] in ".-" or name[0] == " " or name[-1] == " ":
        return USER_NAME_RULE
    for character in name:
        code = ord(character)
        if character in "/\\:" or any(first <= code <= last for first, last in _UNPRINTABLE):
            return USER_NAME_RULE
    return None
