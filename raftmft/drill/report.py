"""Writes the report of a drill as JSON and as a self-contained HTML page."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import jinja2

from raftmft.drill import traffic
from raftmft.drill.verdict import KINDS
from raftmft.text.amounts import size_text


def title(drill: dict[str, Any]) -> str:
    """Returns a drill's kind, and its zone if it has one."""
    return f"{drill['kind']} {drill['outage']['zone']}" if drill.get("outage") else str(drill["kind"])


def write(report: dict[str, Any], folder: Path) -> Path:
    """Writes both files without overwriting any, and returns the path of the HTML page."""
    templates = jinja2.Environment(
        loader=jinja2.PackageLoader(__package__, "."),
        autoescape=True,
        undefined=jinja2.StrictUndefined,
        trim_blocks=True,
    )
    templates.filters["size"] = size_text
    html = templates.get_template("report.html").render(
        report, kinds=KINDS, traffic=traffic, size=size_text, title=title
    )
    page = folder / f"drill-{report['began'].replace(':', '')}.html"
    for path, text in ((page.with_suffix(".json"), json.dumps(report, indent=1)), (page, html)):
        with path.open("x", encoding="utf-8") as file:
            file.write(text + "\n")
    return page
