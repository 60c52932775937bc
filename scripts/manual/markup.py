"""Writes Markdown that renders the same on GitHub and in MkDocs."""

from __future__ import annotations

import re
import textwrap
from collections.abc import Iterable, Sequence

WIDTH = 120
_GLUE = "\0"
_LIST_MARKER = re.compile(r" (?=(?:[-+>#]|\d+[.)])(?: |$))")
"""A space before a word that would start a list, quote or heading at the beginning of a line."""
_UNBREAKABLE = re.compile(r"`[^`]+`|\[[^\]]+\]\(")
"""A code span, or the label of a link."""
_LITERAL = re.compile(
    r"""
    `(?P<code>[^`]+)`
  | (?<![\w'])'(?P<quoted>[^']+)'(?!\w)
  | (?<![^\s(])(?P<word>
        (?: --[a-z] | /[\w:] | [^\s(]*(?: [*\\{\[_@] | \w=\S | ://) ) \S*?
      | \( [^\s()]+ = [^\s()]+ \)
      | -
    )(?=[.,;:)]*(?:\s|$))
""",
    re.VERBOSE,
)
"""Text that a user types: code, a quotation, an option, a path, or a word with characters that are markup."""


def page(title: str, source: str, *blocks: str) -> str:
    """Returns a page with a notice that names its `source`. Empty blocks are omitted."""
    notice = paragraph(
        f"*This page is generated from {source}. To change it, edit the source and run `./scripts/docs`.*"
    )
    return "\n\n".join(block for block in (f"# {title}", notice, *blocks) if block) + "\n"


def paragraph(text: str) -> str:
    """Wraps Markdown to WIDTH columns."""
    glued = _LIST_MARKER.sub(_GLUE, " ".join(text.split()))
    glued = _UNBREAKABLE.sub(lambda found: found[0].replace(" ", _GLUE), glued)
    return textwrap.fill(glued, WIDTH, break_long_words=False, break_on_hyphens=False).replace(_GLUE, " ")


def table(columns: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Returns a table of Markdown cells, or "" if there are no rows."""
    lines = [_row(row) for row in rows]
    return "\n".join([_row(columns), "|---" * len(columns) + "|", *lines]) if lines else ""


def _row(cells: Sequence[str]) -> str:
    # GitHub and MkDocs disagree on how to escape a bar inside code.
    assert not any("|" in cell for cell in cells), f"a table cell cannot contain '|': {cells}"
    return f"| {' | '.join(cells)} |"


def fenced(text: str) -> str:
    """Returns a code block. It has no language, because tests/docs executes `sh` blocks."""
    return f"```\n{text}\n```"


def codes(words: Iterable[object]) -> str:
    """Returns a comma-separated list of code spans."""
    return ", ".join(f"`{word}`" for word in words)


def inline(text: str) -> str:
    """Converts plain text to one line of Markdown, with anything that a user would type as code."""
    text = " ".join(text.split())
    parts = []
    position = 0
    for found in _LITERAL.finditer(text):
        parts += [_escaped(text[position : found.start()]), f"`{found['code'] or found['quoted'] or found['word']}`"]
        position = found.end()
    return "".join([*parts, _escaped(text[position:])])


def _escaped(text: str) -> str:
    return re.sub(r"[*\\\[`]", r"\\\g<0>", text).replace("<", "&lt;")


def sentence(text: str) -> str:
    """Like `inline`, but capitalizes an ordinary first word and ends with a period."""
    return re.sub(r"^[a-z](?=[a-z-]*,?(?: |$))", lambda first: first[0].upper(), inline(text)).removesuffix(".") + "."


def bounds(low: float | None, high: float | None) -> str:
    """Describes an inclusive range, where None is an open end."""
    if low is None:
        return "" if high is None else f"at most {high}"
    return f"at least {low}" if high is None else f"{low} to {high}"
