"""Matches names against pattern lists like "*.csv,!tmp*", and estimates the cost of doing so.

Most patterns are an exact name, a prefix or a suffix, and need no regular expression.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from fnmatch import fnmatchcase
from functools import lru_cache

_SIMPLE_NS = 20
"""The estimated cost of trying a simple pattern."""
_CALL_NS = 400
"""The estimated cost of trying any other pattern, without its steps."""
_STEP_NS = 3
"""The estimated cost of a step. There is one for each pair of pattern character and name character."""
_COMPILE_NS = 15_000
"""The estimated cost of compiling one character."""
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
        """Returns whether any of the patterns matches."""
        return (
            text in self._names
            or text.endswith(self._suffixes)
            or text.startswith(self._prefixes)
            or any(fnmatchcase(text, one) for one in self.others)
        )


class Patterns:
    """A list of patterns. A name must match no pattern with "!", and one of the other patterns if there are any."""

    def __init__(self, text: str) -> None:
        each = _lowered(text.encode()).split(",")
        self.allowing = [one for one in each if not one.startswith("!")] or ["*"]
        self._allowed = _AnyOf(self.allowing)
        self._denied = _AnyOf([one[1:] for one in each if one.startswith("!")])

    def fits(self, name: bytes) -> bool:
        """Returns whether the name is allowed. Trailing dots and spaces are ignored, because Windows drops them."""
        text = _lowered(name.rstrip(b". "))
        return self._allowed.matches(text) and not self._denied.matches(text)

    def allows(self, name: bytes) -> bool:
        """Like `fits`, but ignores the patterns with "!"."""
        return self._allowed.matches(_lowered(name.rstrip(b". ")))

    def excludes(self, name: bytes) -> bool:
        """Returns whether a pattern with "!" matches the name."""
        return self._denied.matches(_lowered(name.rstrip(b". ")))

    def fits_renamed(self, name: bytes, sent: Sequence[bytes]) -> bool:
        """Like `fits`, for a file with sent names (fs/sent_names.py). A number does not lift an exclusion."""
        return any(map(self.fits, sent)) or (self.fits(name) and not any(map(self.excludes, sent)))

    def work_ns(self, names: int, name_bytes: int) -> int:
        """Estimates the worst-case time that `fits` takes for `names` names with a total length of `name_bytes`."""
        per_name = _SIMPLE_NS * (self._allowed.count + self._denied.count) + _CALL_NS * 5
        return names * per_name + wildcard_work_ns(self._allowed.others + self._denied.others, names, name_bytes)


def wildcard_work_ns(patterns: Sequence[str], names: int, name_bytes: int) -> int:
    """Like `Patterns.work_ns`, for patterns that each need a regular expression."""
    return names * _CALL_NS * len(patterns) + sum(map(len, patterns)) * (_STEP_NS * name_bytes + _COMPILE_NS)


compiled = lru_cache(maxsize=4096)(Patterns)


def name_fits(patterns: str, name: bytes) -> bool:
    """Returns whether a list of patterns allows a name."""
    return compiled(patterns).fits(name)


def literal_prefixes(patterns: str) -> tuple[bytes, ...]:
    """Returns the lowercase text before the first wildcard of each pattern that allows names."""
    allowed = [one for one in _lowered(patterns.encode()).split(",") if not one.startswith("!")]
    return tuple({_WILDCARD.split(one)[0].encode() for one in allowed or [""]})


def _lowered(name: bytes) -> str:
    """Lowercases only A to Z, because other case mappings differ between Python versions."""
    return name.lower().decode("utf-8", "replace")
