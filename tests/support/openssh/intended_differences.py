"""Where this server answers otherwise than OpenSSH's on purpose: one line each, with its reason.

A line holds for requests whose text has the pattern, where OpenSSH gives `theirs` and this server `ours`: a status
code, a kind of reply, or "*" for any. All that no line speaks of must be equal: code, text, attributes, content.
"""

from __future__ import annotations

import re
from typing import NamedTuple

from tests.support.openssh.requests import Ask, Reply


class Wanted(NamedTuple):
    """One difference."""

    request: str
    theirs: str
    ours: str
    reason: str


SLASH = r"(/\.?|\.\.)'"
WANTED = (
    # --- what a packet says
    Wanted(
        "",
        "hung up",
        "*",
        "a field that does not fit, or a NUL in a path, ends OpenSSH's session, and the other files with it; here "
        "that request has BAD_MESSAGE, or what is missing its default",
    ),
    Wanted(
        r"\((409[5-9]|[5-9]\d\d\d) bytes\)",
        "5",
        "*",
        "the 4096 bytes of a path are counted without the slashes and dots that say nothing, and without a NUL",
    ),
    # --- paths
    Wanted(r" ''", "2", "*", "the draft has an empty path for the home (6.2); OpenSSH finds nothing there"),
    Wanted(r"/\.'", "*", "*", "a dot at a path's end says what a slash says, that it is a directory"),
    Wanted(
        r"^(open|rename|symlink|hardlink|posix-rename) .*" + SLASH,
        "[345]",
        "[24]",
        "a slash after what is no directory is the first fault told, whatever else is wrong",
    ),
    Wanted(r"^rmdir '\.'", "5", "4", "the home has one name: '.' is refused as '/' is"),
    Wanted(r"^(rename|posix-rename) ", "[25]", "[2345]", "of two faults another may be told first"),
    Wanted(r"^stat 'slash'", "2", "attrs", "a slash at the end of a link's target says nothing"),
    # --- attributes
    Wanted(r"^setstat .* \{\}$", "0", "[25]", "to set nothing asks at least whether there is something"),
    Wanted(r"^lsetstat .*'mode'", "4", "0", "Linux cannot set the permissions of a name without following it"),
    # --- handles
    Wanted(r"^(read|copy-data) .*\d{19}", "5", "*", "offsets beyond 2^63 are beyond the end of every file"),
    Wanted(r"^read w .* 0$", "data", "2", "nothing is read from a handle that is not open to read, not even nothing"),
    Wanted(
        r"^(fstat|fsetstat|fsync|fstatvfs|readdir|read|write) d\b",
        "*",
        "*",
        "a directory's handle is the same from OPEN and from OPENDIR, and both can do what either can",
    ),
    Wanted(
        r"^copy-data ",
        "0",
        "1",
        "the draft has EOF for a source shorter than asked; OpenSSH says so only for one "
        "that is shorter by a whole buffer",
    ),
)


def difference(ask: Ask, theirs: Reply, ours: Reply) -> str:
    """ "" if the replies are alike, or differ as WANTED has it; else one line."""
    if theirs == ours or reason_for(ask, theirs, ours):
        return ""
    return f"{ask}: OpenSSH says {theirs!r:.300}, raftmft {ours!r:.300}"


def reason_for(ask: Ask, theirs: Reply, ours: Reply) -> str:
    """Why these replies may differ; "" if they may not."""
    for line in WANTED:
        if re.search(line.request, ask.text) and _fits(line.theirs, theirs) and _fits(line.ours, ours):
            return line.reason
    return ""


def _fits(pattern: str, reply: Reply) -> bool:
    given = str(reply.code) if reply.kind == "status" else reply.kind
    return pattern == "*" or re.fullmatch(pattern, given) is not None
