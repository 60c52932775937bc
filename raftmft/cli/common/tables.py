"""Lays out tables for narrow terminals. Words, and numbers with their units, stay whole so that they can be copied.

Columns that do not fit side by side are printed below their row, each with its name. A word that is longer than the
terminal gets a line of its own, which the terminal wraps.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import Any

from raftmft.text.display import one_line

GAP = "  "
INDENT = "    "
_WORD = re.compile(r"(\(?[0-9.]{1,20} [^ ]{1,8}|[^ ]*) ")
"""A word, or a number with its unit."""


def table_lines(columns: Sequence[str], rows: Sequence[Sequence[Any]], width: int | None) -> list[str]:
    """Returns the heading and the rows as lines. Without a `width`, each row is one line."""
    cells = [list(columns), *(["" if cell is None else one_line(str(cell)) for cell in row] for row in rows)]
    widths = [max(map(_cells, column)) for column in zip(*cells, strict=True)]
    beside = [0]
    for at in range(1, len(columns)):
        if width is None or sum(widths[taken] + len(GAP) for taken in beside) + widths[at] <= width:
            beside.append(at)
    numbers = {at for at in beside if rows and all(isinstance(row[at], int) for row in rows)}

    def padded(text: str, at: int) -> str:
        room = " " * (widths[at] - _cells(text))
        return room + text if at in numbers else text + room

    lines = []
    for row in cells:
        lines.append(GAP.join(padded(row[at], at) for at in beside).rstrip())
        if width is not None and row is not cells[0]:
            below = [
                line
                for at, text in enumerate(row)
                if text and at not in beside
                for line in wrapped(f"{columns[at]}: {text}", width - len(INDENT))
            ]
            lines += [INDENT + line for line in _filled(below, GAP, width - len(INDENT))]
    return lines


def wrapped(text: str, width: int | None) -> list[str]:
    """Wraps text to `width`, or not at all for None."""
    return [text] if width is None else _filled(_WORD.findall(f"{text} "), " ", width)


def _filled(parts: Iterable[str], between: str, width: int) -> list[str]:
    lines: list[str] = []
    for part in parts:
        if lines and _cells(lines[-1] + between + part) <= width:
            lines[-1] += between + part
        else:
            lines.append(part)
    return lines


def _cells(text: str) -> int:
    if text.isascii():
        return len(text)
    from rich.cells import cell_len

    return cell_len(text)
