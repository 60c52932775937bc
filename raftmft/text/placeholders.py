"""Recognizes placeholders in spellings that are not replaced: those of other products, and ours in the wrong place.

Ordinary names and texts contain %, $ and brackets too. A form that is common in them, such as $WORD or [word], counts
only if the word is one that placeholders are known to use.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import NamedTuple

from raftmft.text.display import clipped

_SYNONYMS = {
    "user": "u user username userlogin userid login loginname logname account accountname partner transferusername",
    "name": "name filename origname objectname fsfilename",
    "stem": "stem basename onlyname",
    "ext": "ext extension onlyext fileext",
    "path": "path filepath virtualpath fspath",
    "size": "size filesize",
    "date": "date today y yyyy yyyymmdd",
    "time": "time timestamp",
}
_MEANINGS = {word: meaning for meaning, words in _SYNONYMS.items() for word in words.split()}
_WORD = r"[A-Za-z_][A-Za-z0-9_.:]*"
_BRACES = rf"(?<![$%{{])\{{(?![0-9A-F]{{8,}}\}}){_WORD}\}}|\{{\{{\s*\.?{_WORD}\s*\}}\}}"  # not a hexadecimal ID
_PERCENT_ENCODING = r"[0-9A-Fa-f]{2}[\w.]*%[0-9A-Fa-f]{2}"
_PERCENT_SIGNS = rf"(?<!\d)%(?!{_PERCENT_ENCODING})[A-Za-z][\w.]{{2,}}%"
_VARIABLE = rf"[$%]\{{{_WORD}[\w-]*\}}|%\({_WORD}\)s|\$env:{_WORD}"
_LETTER_CODES = r"(?<!\d)%[uUh](?![^\W_])|%[Yy](?=[-_./]?%m|/|$)"
_BRACKETS = rf"(?<! )(?:<{_WORD}>|\[{_WORD}\])(?! )"  # next to a space, they are a label, as in "[Partner] Acme"
_IN_PATH = re.compile(
    rf"(?P<certain>{_BRACES}|{_PERCENT_SIGNS}|{_VARIABLE}|{_LETTER_CODES})"
    rf"|\$\({_WORD}\)|{_BRACKETS}|\{{\s+{_WORD}\s+\}}|(?<![^\W_])[$%][A-Za-z]{{4,}}"
)
_IN_TEXT = re.compile(f"{_BRACES}|{_PERCENT_SIGNS}|{_VARIABLE}")
_IN_COMMAND = re.compile(f"{_BRACES}|{_PERCENT_SIGNS}")


class Lookalike(NamedTuple):
    """What looks like a placeholder, and the name of our placeholder with that meaning, or "" if there is none."""

    text: str
    meaning: str

    def problem(self, place: str, advice: str) -> str:
        """Returns the line for a refusal or a warning."""
        return f"{clipped(self.text, 40)} in {place} is not replaced, but taken literally; {advice}"


def in_path(path: str) -> Iterator[Lookalike]:
    """Yields the lookalikes in a path or a file name. The caller first removes the placeholders that are valid."""
    for match in _IN_PATH.finditer(path):
        if (found := _lookalike(match[0])).meaning or match["certain"]:
            yield found


def in_text(text: str, *, is_command: bool = False) -> Iterator[Lookalike]:
    """Like `in_path`, for a URL, a message, or a command line, in which a shell's variables are valid."""
    found = map(_lookalike, (_IN_COMMAND if is_command else _IN_TEXT).findall(text))
    return (one for one in found if one.meaning)


def meaning_of(word: str) -> str:
    """Returns the name of our placeholder that a word in any spelling stands for, or ""."""
    return _MEANINGS.get(re.sub("[^a-z]", "", word.lower()), "")


def _lookalike(text: str) -> Lookalike:
    is_sftpgo_user = text.strip("{ }") == ".Name"
    word = text.removeprefix("$env:").removesuffix(")s")
    return Lookalike(text, "user" if is_sftpgo_user else meaning_of(word))
