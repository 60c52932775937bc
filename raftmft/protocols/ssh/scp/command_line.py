"""Parses the command line of a remote `scp` as a shell would.

Quotes and backslashes are removed, "~" is the home, and unquoted *, ? and [] are patterns that the caller expands with
`expand`. A line that needs more from a shell, such as a second command, a pipe or a substitution, is rejected.

Each word is stored as a pattern. A special character that is meant literally is in brackets, as with `glob.escape`.
"""

from __future__ import annotations

import re
from fnmatch import translate
from typing import NamedTuple

from raftmft.files.errors import FileError, Refused
from raftmft.files.paths import BadPath
from raftmft.files.session import FileSession

MAX_EXPANDED_BYTES = 2 << 20
"""Limits the total size of a command's paths after expansion. It equals Linux's limit for a command line."""

_PART = re.compile(
    r"""
    (?P<space> [ \t]+ )
  | ' (?P<single> [^']* ) '
  | " (?P<double> (?: [^"\\`$] | \\. | \$(?!\() )* ) "
  | \\ (?P<escaped> . )
  | (?P<plain> [^ \t\n'"\\;&|<>()`]+ )
""",
    re.VERBOSE | re.DOTALL,
)
_ESCAPED_IN_QUOTES = re.compile(r'\\([$`"\\\n])')
_LITERAL = re.compile(r"\[([*?[~])\]")
_OPTIONS = re.compile(r"-[dfpqrtv]+")


class TooManyPaths(Exception):
    """Patterns match more paths than a command may have."""


class Command(NamedTuple):
    """`scp -f` sends the files that `words` name, and `scp -t` receives. `to_directory` requires a directory target."""

    sends: bool
    recursive: bool
    keeps_times: bool
    to_directory: bool
    words: tuple[str, ...]


def parse_command(line: str) -> Command | None:
    """Returns the scp command in a line, or None if a shell would run anything else or anything in addition."""
    words = _words(line)
    if not words or words.pop(0).rpartition("/")[2] != "scp":
        return None
    flags = set[str]()
    while words and words[0].startswith("-") and words[0] != "-":
        option = words.pop(0)
        if option == "--":
            break
        if not _OPTIONS.fullmatch(option):
            return None
        flags |= set(option)
    if ("f" in flags) == ("t" in flags) or not words:
        return None
    return Command("f" in flags, "r" in flags, "p" in flags, "d" in flags, tuple(words))


async def expand(files: FileSession, word: str) -> list[bytes]:
    """Returns the sorted paths that a word matches or, like a shell, the word itself if there are none.

    Raises TooManyPaths if they exceed MAX_EXPANDED_BYTES.
    """
    found = [b""]
    if word == "~" or word.startswith("~/"):
        word = ("./" if files.user.start_directory else "/") + word[2:]
    parts = word.split("/")
    for number, part in enumerate(parts):
        slash = b"/" if number < len(parts) - 1 else b""
        if _is_pattern(part):
            found = await _matching(files, found, part, slash)
        else:
            found = [path + _bytes(_plain(part)) + slash for path in found]
        if sum(map(len, found)) > MAX_EXPANDED_BYTES:
            raise TooManyPaths
    if _is_pattern(word) and not _is_pattern(parts[-1]):
        found = [path for path in found if await _is_there(files, path)]
    return found or [_bytes(_plain(word))]


def _words(line: str) -> list[str]:
    """Returns the words of a line as patterns, or an empty list if the line is not one simple command."""
    words: list[str] = []
    word: str | None = None
    position = 0
    while position < len(line):
        part = _PART.match(line, position)
        if part is None:
            return []
        position = part.end()
        kind = part.lastgroup
        text = part[part.lastgroup or 0]
        if kind == "space":
            words += [] if word is None else [word]
            word = None
            continue
        if kind == "double":
            text = _ESCAPED_IN_QUOTES.sub(lambda found: found[1].strip("\n"), text)
        elif text == "\n":
            continue  # a backslash before a newline continues the line
        word = (word or "") + (text if kind == "plain" else _literal(text, is_first=not word))
    return words if word is None else [*words, word]


def _literal(text: str, *, is_first: bool) -> str:
    text = re.sub(r"([*?[])", r"[\1]", text)
    return "[~]" + text[1:] if is_first and text.startswith("~") else text


def _plain(pattern: str) -> str:
    return _LITERAL.sub(r"\1", pattern)


def _is_pattern(part: str) -> bool:
    return any(character in _LITERAL.sub("", part) for character in "*?[")


async def _matching(files: FileSession, directories: list[bytes], pattern: str, slash: bytes) -> list[bytes]:
    fits = re.compile(translate(pattern)).match
    found: list[bytes] = []
    size = 0
    for directory in directories:
        try:
            names = []
            async for name, _ in files.entries(directory):
                text = name.decode("utf-8", "surrogateescape")
                if fits(text) and (pattern.startswith(".") or not text.startswith(".")):
                    names.append(name)
                    size += len(directory) + len(name) + 1
                    if size > MAX_EXPANDED_BYTES:
                        raise TooManyPaths
        except Refused, FileError, BadPath:
            continue  # not a readable directory, so nothing in it matches
        found += [directory + name + slash for name in sorted(names)]
    return found


async def _is_there(files: FileSession, path: bytes) -> bool:
    try:
        await files.stat(path)
    except Refused, FileError, BadPath:
        return False
    return True


def _bytes(text: str) -> bytes:
    return text.encode("utf-8", "surrogateescape")
