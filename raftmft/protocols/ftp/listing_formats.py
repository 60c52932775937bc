"""The formats of times and of MLSD's facts (RFC 3659), and the patterns of listings. No I/O."""

from __future__ import annotations

import fnmatch
import itertools
import re
import stat
import time
from collections.abc import Callable, Sequence

from raftmft.files.attrs import MODE_BITS, FileAttrs
from raftmft.protocols.ftp.limits import MAX_ALTERNATIVES, MAX_LINE_BYTES
from raftmft.protocols.ftp.replies import CommandFailed

FACTS = ("type", "size", "modify", "UNIX.mode")
_WILDCARD = re.compile(rb"[*?\[]")
_BRACES = re.compile(rb"\{([^{},]*,[^{}]*)\}")


def time_text(seconds: int | None) -> str:
    """Returns a time in UTC as YYYYMMDDHHMMSS."""
    return time.strftime("%Y%m%d%H%M%S", time.gmtime(seconds or 0))


def facts_line(name: bytes, attrs: FileAttrs, facts: Sequence[str]) -> bytes:
    """Returns an entry of MLSD or MLST with the chosen facts."""
    mode = attrs.mode or 0
    kind = "dir" if stat.S_ISDIR(mode) else "OS.unix=symlink" if stat.S_ISLNK(mode) else "file"
    values = {
        "type": kind,
        "size": attrs.size or 0,
        "modify": time_text(attrs.mtime),
        "UNIX.mode": f"{mode & MODE_BITS:04o}",
    }
    shown = [fact for fact in facts if fact != "size" or kind == "file"]
    return "".join(f"{fact}={values[fact]};" for fact in shown).encode() + b" " + name


def is_pattern(name: bytes) -> bool:
    """Returns whether the name contains a wildcard."""
    return _WILDCARD.search(name) is not None or _BRACES.search(name) is not None


def matcher(pattern: bytes) -> Callable[[bytes], bool]:
    """Returns a test for names, with wildcards and {a,b} as in a shell. "?" matches one character of UTF-8.

    `fnmatch` builds an expression that does not backtrack over earlier stars, so no pattern is slow.
    Raises CommandFailed if the braces expand to too much.
    """
    choices = [part.split(b",") if number % 2 else [part] for number, part in enumerate(_BRACES.split(pattern))]
    combinations = itertools.islice(itertools.product(*choices), MAX_ALTERNATIVES + 1)
    patterns = [b"".join(parts).decode("utf-8", "surrogateescape") for parts in combinations]
    if len(patterns) > MAX_ALTERNATIVES or sum(map(len, patterns)) > MAX_LINE_BYTES:
        raise CommandFailed(501, "The pattern has too many alternatives; use several listings")
    expression = re.compile("|".join(map(fnmatch.translate, patterns)))
    return lambda name: expression.match(name.decode("utf-8", "surrogateescape")) is not None
