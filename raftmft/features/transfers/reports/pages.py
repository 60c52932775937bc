"""Builds the HTML pages that partners get. A page is one ASCII file without scripts or external resources.

All functions escape their text arguments, unless these are `Html` already.
"""

from __future__ import annotations

import html
import re
from collections.abc import Container, Iterable, Sequence

from raftmft.text.amounts import size_text
from raftmft.text.display import one_line

MAX_FILENAME_CHARS = 120
_STYLE = """
body { max-width: 46rem; margin: 2rem auto; padding: 0 1rem; background: #fff; color: #1a212b;
  font: 15px/1.5 system-ui, sans-serif; overflow-wrap: anywhere; }
h1 { margin: 0; padding-bottom: .5rem; border-bottom: 2px solid #1a212b; font-size: 1.6rem; }
h2 { margin: 1.6rem 0 .4rem; font-size: 1.05rem; break-after: avoid; }
p { margin: .6rem 0; }
table { width: 100%; margin: .6rem 0; border-collapse: collapse; }
th, td { padding: .35rem .75rem .35rem 0; border-bottom: 1px solid #dde1e7; text-align: left; vertical-align: top; }
th { color: #535e6d; font-weight: 500; overflow-wrap: normal; }
th[scope=row] { width: 25%; }
tr { break-inside: avoid; }
.number { text-align: right; font-variant-numeric: tabular-nums; overflow-wrap: normal; }
code, pre { font: .85rem/1.5 ui-monospace, monospace; }
pre { overflow-x: auto; font-size: .7rem; }
small, summary { color: #535e6d; }
section + section { margin-top: 4rem; break-before: page; }
@media print { body { margin: 0 auto; font-size: 10.5pt; } details { display: none; } }
"""


class Html(str):
    """Markup, which is not escaped again."""


def escaped(value: object) -> Html:
    """Returns a value as markup that shows it as text."""
    if isinstance(value, Html):
        return value
    return Html(html.escape(one_line(str(value))).encode("ascii", "xmlcharrefreplace").decode())


def tag(name: str, *content: object, attributes: str = "") -> Html:
    """Returns an element. `name` and `attributes` are not escaped."""
    return Html(f"<{name}{attributes and ' ' + attributes}>{''.join(map(escaped, content))}</{name}>")


def block(name: str, parts: Iterable[Html]) -> Html:
    """Returns an element with each part on a line of its own."""
    return Html("\n".join([f"<{name}>", *parts, f"</{name}>"]))


def facts(rows: Iterable[tuple[str, object]]) -> Html:
    """Returns a table with a label and a value in each row."""
    return block(
        "table", (tag("tr", tag("th", label, attributes='scope="row"'), tag("td", value)) for label, value in rows)
    )


def table(columns: Sequence[str], rows: Iterable[Sequence[object]], numbers: Container[int] = ()) -> Html:
    """Returns a table. `numbers` has the positions of the columns that are aligned to the right."""

    def row(cell: str, values: Sequence[object]) -> Html:
        return tag(
            "tr",
            *(
                tag(cell, value, attributes='class="number"' * (position in numbers))
                for position, value in enumerate(values)
            ),
        )

    return block("table", [row("th", columns), *(row("td", values) for values in rows)])


def page(title: str, parts: Iterable[Html]) -> str:
    """Returns a complete page."""
    return "\n".join(
        [
            "<!doctype html>",
            '<html lang="en">',
            "<head>",
            '<meta charset="utf-8">',
            """<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">""",
            '<meta name="viewport" content="width=device-width, initial-scale=1">',
            tag("title", title),
            f"<style>{_STYLE}</style>",
            "</head>",
            "<body>",
            block("main", parts),
            "</body>",
            "</html>",
            "",
        ]
    )


def exact_size(size: int) -> str:
    """Formats a size like "1,536 bytes (1.5 KiB)"."""
    return f"{size:,} {'byte' if size == 1 else 'bytes'}" + (f" ({size_text(size)})" if size >= 1024 else "")


def filename(*words: str, extension: str) -> str:
    """Returns a name for a download or an attachment that is safe on every system."""
    return re.sub(r"[^A-Za-z0-9._-]+", "_", "-".join(words))[:MAX_FILENAME_CHARS] + f".{extension}"
