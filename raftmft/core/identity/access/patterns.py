"""Lists of name patterns like "*.csv,!tmp*": matching, and what it costs.

Most patterns are a whole name, a prefix or a suffix, and need no regular expression.
"""

from __future__ import annotations

import re
from fnmatch import fnmatchcase
from functools import lru_cache

_SIMPLE_NS, _CALL_NS, _STEP_NS, _COMPILE_NS = 20, 400, 3, 15_000
"""To try a simple pattern; to try another one, and more for each pair of characters; to compile one character."""
_WILDCARD = re.compile(r"[*?\[]")


class _AnyOf:
    def __init__(self, patterns: list[str]) -> None:
        self.count = len(patterns)
        self._names = {one for one in patterns if not _WILDCARD.search(one)}
        self._suffixes = tuple(one[1:] for one in patterns if one.startswith("*") and not _WILDCARD.search(one[1:]))
        self._prefixes = tuple(one[:-1] for one in patterns if one.endswith("*") and not _WILDCARD.search(one[:-1]))
        simple = {*self._names, *(f"*{one}" for one in self._suffixes), *(f"{one}*" for one in self._prefixes)}
        self.others = [one for one in patterns if one not in simple]

    def matches(self, text: str) -> bool:
        """Whether one of the patterns does."""
        return (text in self._names or text.endswith(self._suffixes) or text.startswith(self._prefixes)
                or any(fnmatchcase(text, one) for one in self.others))


class Patterns:
    """A name fits if it matches one pattern without "!", or there is none, and no pattern with "!"."""

    def __init__(self, text: str) -> None:
        each = _lowered(text.encode()).split(",")
        self._allowed = _AnyOf([one for one in each if not one.startswith("!")] or ["*"])
        self._denied = _AnyOf([one[1:] for one in each if one.startswith("!")])

    def fits(self, name: bytes) -> bool:
        """Windows drops dots and blanks from the end of a name, so they are ignored here too."""
        text = _lowered(name.rstrip(b". "))
        return self._allowed.matches(text) and not self._denied.matches(text)

    def work_ns(self, names: int, name_bytes: int) -> int:
        """Estimates the most time that `fits` takes for so many names of this total length."""
        others = self._allowed.others + self._denied.others
        per_name = _SIMPLE_NS * (self._allowed.count + self._denied.count) + _CALL_NS * (len(others) + 5)
        return names * per_name + sum(map(len, others)) * (_STEP_NS * name_bytes + _COMPILE_NS)


compiled = lru_cache(maxsize=4096)(Patterns)


def name_fits(patterns: str, name: bytes) -> bool:
    """Whether a list of patterns allows a name."""
    return compiled(patterns).fits(name)


def _lowered(name: bytes) -> str:
    """Only A to Z: the rest of Unicode is not the same in every Python."""
    return name.lower().decode("utf-8", "replace")
