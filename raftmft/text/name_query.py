"""Matches file names against what a user has typed into a search field.

The result depends on the Unicode tables of the Python version, so nothing that is replicated may use it.
"""

from __future__ import annotations

import fnmatch
import re
import unicodedata

MAX_QUERY_CHARS = 255


class NameQuery:
    """Words that must all occur in a name, regardless of letter case and Unicode normalization.

    "?" stands for one character, and "*" for any number. A word with "*" must match the whole name, so that "*.pdf"
    does not find "a.pdf.txt". All other characters stand for themselves.
    """

    def __init__(self, typed: bytes) -> None:
        """Raises ValueError, with a message for the user, if there is no word or the text is too long."""
        if len(typed.decode("utf-8", "replace")) > MAX_QUERY_CHARS:
            raise ValueError(f"a search has at most {MAX_QUERY_CHARS} characters; enter only a part of the name")
        words = set(_folded(typed).split())
        if not words:
            raise ValueError("the search is empty; enter a part of a name")
        self._literals = {literal for word in words for literal in re.split("[*?]", word)}
        self._parts = [word for word in words if "*" not in word and "?" not in word]
        # fnmatch's expressions do not backtrack over earlier stars, so no pattern takes exponential time.
        self._patterns = [
            re.compile(fnmatch.translate((word if "*" in word else f"*{word}*").replace("[", "[[]")))
            for word in words.difference(self._parts)
        ]

    def may_match(self, names: bytes) -> bool:
        """Returns False only if none of several names matches. They are joined by slashes."""
        return all(map(_folded(names).__contains__, self._literals))

    def matches(self, name: bytes) -> bool:
        """Returns whether a name matches. Bytes that are not UTF-8 count as U+FFFD, as which they are displayed."""
        text = _folded(name)
        for part in self._parts:
            if part not in text:
                return False
        for pattern in self._patterns:  # a generator would double the time per name
            if not pattern.match(text):
                return False
        return True


def _folded(name: bytes) -> str:
    if name.isascii():
        return name.decode().lower()
    text = unicodedata.normalize("NFD", name.decode("utf-8", "replace")).casefold()
    # Turkish pairs the dotless i with "I", and "i" with the dotted capital. Case folding does neither.
    return unicodedata.normalize("NFC", text.replace("i\u0307", "i").replace("\u0131", "i"))
