"""Matches a shell pattern against many names at once. The names are the lines of one text, in lower case."""

from __future__ import annotations

import re
from collections.abc import Iterator

NAMES = 0
PATHS = 1
_TOKEN = re.compile(r"\*+|\?|\[!?\]?[^\]]*\]|.", re.DOTALL)
_ANY = "[^\n]"


class Glob:
    """A pattern with *, ? and [...], in which * also matches slashes. Case is ignored.

    A name that equals the pattern matches too, so that a name with brackets can be searched as it is.
    """

    def __init__(self, pattern: str) -> None:
        pattern = pattern.lower().replace("\n", "\0")
        tokens = ["\n", *_TOKEN.findall(pattern), "\n"]
        self._exact = f"\n{pattern}\n" if "[" in pattern else None
        literals = "".join("*" if _is_wildcard(token) else token for token in tokens).split("*")
        self._literals = sorted((text for text in literals if text.strip("\n")), key=len, reverse=True)
        parts = [""]
        for token in tokens:
            if token.startswith("*"):
                parts.append("")
            else:
                parts[-1] += _expression(token)
        # Without the anchor of a leading or trailing *, the search can skip ahead to the first literal.
        if len(parts) > 2 and parts[-1] == _expression("\n"):
            parts.pop()
            parts[-1] += "(?=[^\n]*\n)"
        if len(parts) > 1 and parts[0] == _expression("\n") != parts[1]:
            del parts[0]
        # The atomic groups prevent backtracking, whose cost would grow with the power of the number of stars.
        middle = "".join(f"(?>{_ANY}*?{part})" for part in parts[1:-1])
        self._search = re.compile(parts[0] + middle + (f"{_ANY}*{parts[-1]}" if len(parts) > 1 else "")).search

    def lines(self, text: str, start: int, end: int) -> Iterator[int]:
        """Yields the position of the newline before each matching name. text[start] and text[end] are newlines."""
        at = start
        while self._exact and (at := text.find(self._exact, at, end + 1)) >= 0:
            yield at
            at += 1
        for place, literal in enumerate(self._literals):
            if text.find(literal, start, end + 1) < 0:
                self._literals.insert(0, self._literals.pop(place))  # it is likely to be missing from the next text too
                return
        while start < end and (match := self._search(text, start, end + 1)) is not None:
            yield (line := text.rfind("\n", start, match.start() + 1))
            start = text.index("\n", line + 1)


class NamePattern(Glob):
    """The pattern of a search. It applies to the `field` PATHS if it has a slash, and otherwise to NAMES."""

    def __init__(self, pattern: str) -> None:
        self.field = PATHS if "/" in pattern else NAMES
        is_relative = self.field == PATHS and not pattern.startswith(("/", "*"))
        super().__init__("*/" * is_relative + pattern)

    def line_numbers(self, text: str, start: int, end: int) -> Iterator[int]:
        """Like `lines`, but yields the numbers of the lines in order, counted from `start`."""
        line = 0
        for position in sorted(self.lines(text, start, end)):
            line += text.count("\n", start, position)
            start = position
            yield line

    def matches(self, location: str) -> bool:
        """Returns whether the file at a location matches."""
        text = "\n".join(["", *lines_of(location, self.field), ""])
        return next(self.lines(text, 0, len(text) - 1), None) is not None


def lines_of(location: str, field: int) -> list[str]:
    """Returns the lines by which a location is found. One in a home also has the path that its user sees."""
    line = location.lower().replace("\n", " ")
    if field == NAMES:
        return [line.rpartition("/")[2]]
    return [line] if line.startswith("/:") else [line, "/" + line.split("/", 2)[-1]]


def _is_wildcard(token: str) -> bool:
    return token[0] in "*?" or len(token) > 1


def _expression(token: str) -> str:
    if not _is_wildcard(token):
        return re.escape(token)
    if token == "?":
        return _ANY
    is_negated = token.startswith("[!")
    ranges = re.findall(r"(.)(?:-(.))?", token[1 + is_negated : -1], re.DOTALL)
    members = "".join(f"{re.escape(low)}-{re.escape(high or low)}" for low, high in ranges if low <= (high or low))
    return f"[^\n{members}]" if is_negated else f"(?!\n)[{members}]" if members else "(?!)"
