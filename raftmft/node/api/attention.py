"""The entries of `attention` in the status document: problems that need an administrator in a healthy cluster.

Building an entry never waits, so that it works without a quorum. Open panels ask every two seconds, so each query must
be bounded by the number of problems or by a constant.
"""

from __future__ import annotations

import shlex
from collections.abc import Collection, Mapping
from typing import Any, NamedTuple

from raftmft.text.display import clipped

MAX_NAMED = 3
MAX_ERROR_CHARS = 160
ENTRY = {"kind": str, "count": int, "text": str, "command": str, "name": str}
CLIENTS_FAIL, FILES_MISSING, OTHER = range(3)
"""The ranks by which the entries are ordered."""


class AttentionEntry(NamedTuple):
    """One kind of problem. `name` is the item, such as a rule or a job, that it concerns, if it is only one."""

    kind: str
    count: int  # type: ignore[assignment]  # hides tuple.count
    text: str
    command: str
    name: str = ""
    rank: int = OTHER

    def document(self) -> dict[str, Any]:
        """Returns the entry in the shape ENTRY."""
        return {key: getattr(self, key) for key in ENTRY}


def count_of(status: Mapping[str, Any], kind: str) -> int:
    """Returns the count of one kind of entry in a status document, or 0."""
    return next((entry["count"] for entry in status["attention"] if entry["kind"] == kind), 0)


def named(noun: str, names: Collection[str]) -> str:
    """Returns "rule a", "rules a and b", or "rules a, b, c and 2 more"."""
    listed = list(names)[:MAX_NAMED]
    if len(names) > MAX_NAMED:
        listed.append(f"{len(names) - MAX_NAMED} more")
    return f"{noun} {listed[0]}" if len(listed) == 1 else f"{noun}s {', '.join(listed[:-1])} and {listed[-1]}"


def only(names: Collection[str]) -> str:
    """Returns the name if there is only one, for `AttentionEntry.name`."""
    return next(iter(names)) if len(names) == 1 else ""


def clipped_error(text: str) -> str:
    """Shortens an error for the text of an entry."""
    return clipped(text, MAX_ERROR_CHARS)


def command_for(words: str, name: str) -> str:
    """Returns the command line that shows one item."""
    return f"raftmft {words} {shlex.quote(name)}"
