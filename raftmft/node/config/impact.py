"""The result of a preview: numbers for programs, and sentences that the command line and the panel both show."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from raftmft.text.amounts import size_text
from raftmft.text.display import counted

MAX_NAMED = 5
MAX_LINES = 50
SHAPE = {
    "losses": [{"kind": str, "count": int, "bytes": int}],
    "lines": [str],
    "warnings": [str],
    "refusal": str,
    "needs_confirmation": bool,
    "consequences": [str],
    "confirmation": str,
}
_NOUNS = {
    "files": ("file", "files"),
    "versions": ("former version", "former versions"),
    "trash": ("file in the trash", "files in the trash"),
    "kept": ("former version or trash entry", "former versions and trash entries"),
    "held_files": ("file waiting for inspection", "files waiting for inspection"),
    "partials": ("partial upload", "partial uploads"),
    "events": ("unfinished event", "unfinished events"),
    "finished_events": ("record of a finished event", "records of finished events"),
    "sendings": ("expired sending or draft", "expired sendings and drafts"),
    "sessions": ("session", "sessions"),
    "uploads": ("upload in progress", "uploads in progress"),
    "as2_contents": ("AS2 message", "AS2 messages"),
    "as2_messages": ("AS2 message", "AS2 messages"),
}


class Amount(NamedTuple):
    """A number of things, and their total size in bytes."""

    number: int
    size: int = 0

    def text(self, kind: str) -> str:
        """Returns, for example, "3 files (1.5 KiB)"."""
        return counted(self.number, *_NOUNS[kind]) + (f" ({size_text(self.size)})" if self.size else "")


@dataclass(slots=True)
class Impact:
    """What an operation would do. `refusal` says why the cluster would reject it now, if that is known."""

    losses: dict[str, Amount] = field(default_factory=dict)
    lines: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    refusal: str = ""
    review: dict[str, Any] = field(default_factory=lambda: {"consequences": [], "confirmation": ""})
    """What the gate has found (node/consequences/). Its sentences are also among the answer's lines."""

    def count(self, kind: str, amount: Amount) -> None:
        """Records a loss, unless it is empty. The caller describes it."""
        if amount.number:
            self.losses[kind] = amount

    def lose(self, kind: str, amount: Amount, verb: str = "Deletes") -> None:
        """Records and describes a loss, unless it is empty."""
        if amount.number:
            self.count(kind, amount)
            self.lines.append(f"{verb} {amount.text(kind)}.")

    def document(self) -> dict[str, Any]:
        """Returns the API's answer, of the form SHAPE."""
        return {
            "losses": [{"kind": kind, "count": one.number, "bytes": one.size} for kind, one in self.losses.items()],
            "lines": bounded(self.lines) + self.review["consequences"],
            "warnings": bounded(self.warnings),
            "refusal": self.refusal,
            "needs_confirmation": bool(self.losses or self.warnings or self.review["consequences"]),
            **self.review,
        }


def some_of(names: Iterable[str]) -> str:
    """Lists the first MAX_NAMED names in sorted order, and counts the others."""
    ordered = sorted(names)
    more = f" and {len(ordered) - MAX_NAMED} more" if len(ordered) > MAX_NAMED else ""
    return ", ".join(ordered[:MAX_NAMED]) + more


def bounded(lines: list[str]) -> list[str]:
    """Returns the first MAX_LINES lines, and a line that counts the others."""
    return lines if len(lines) <= MAX_LINES else [*lines[:MAX_LINES], f"{len(lines) - MAX_LINES} more are not shown."]
