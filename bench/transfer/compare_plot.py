"""Draws the results of the benchmark `compare` as an SVG image, with one pair of bars per operation."""

from __future__ import annotations

from collections.abc import Iterator
from html import escape
from itertools import groupby
from typing import Any

from bench.common.ratios import Ratio

WIDTH = 760
HEADING_HEIGHT = 44
ROW_HEIGHT = 36
BAR_HEIGHT = 13
BAR_LEFT = 290
BAR_WIDTH = 250
RATIO_LEFT = 630
OURS = "#1565c0"
THEIRS = "#767676"
SLOWER = "#b45309"
PEERS = {"gluster": "sshd on GlusterFS with three copies", "sshd": "sshd on a local disk"}
DIRECTIONS = {"put": "Upload", "get": "Download"}
ROWS = {
    "4 KiB x1": "4 KiB files, 1 session",
    "4 KiB x8": "4 KiB files, 8 sessions",
    "journaled x8": "4 KiB files, 8 sessions, faster reads",
    "large x1": "large files, 1 session",
    "large x8": "large files, 8 sessions",
    "GCM x1": "large files, 1 session, AES-GCM",
}
"""The labels of the rows that are drawn, which are the headline rows."""


def _text(x: float, y: float, text: str, color: str = "#222", weight: str = "normal") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" fill="{color}" font-weight="{weight}">{escape(text)}</text>'


def _row(result: dict[str, Any], top: int) -> Iterator[str]:
    """Yields the label, the bars and the ratio. The bars of a row have their own scale."""
    operation, unit = result["what"].split(", ")
    rates = {OURS: result["ours"]["per_s"], THEIRS: result["theirs"]["per_s"]}
    yield _text(10, top + 18, f"{DIRECTIONS[operation]} {ROWS[result['row']]}")
    for number, (color, per_s) in enumerate(rates.items()):
        width = BAR_WIDTH * per_s / max(rates.values())
        y = top + number * (BAR_HEIGHT + 1)
        yield f'<rect x="{BAR_LEFT}" y="{y}" width="{width:.0f}" height="{BAR_HEIGHT}" fill="{color}"/>'
        yield _text(BAR_LEFT + width + 5, y + 11, f"{per_s:,.0f} {unit}/s", color)
    ratio = Ratio(*result["ratios"]["theirs"]["per_s"])
    interval = f" ({ratio.low:.2f} to {ratio.high:.2f})" if ratio.high else ""
    yield _text(RATIO_LEFT, top + 18, f"{ratio.value:.2f}{interval}", SLOWER if ratio.value < 1 else OURS)


def svg(results: list[dict[str, Any]]) -> str:
    """Returns the image of the results that have a peer and a label."""
    drawn = [result for result in results if result["row"] in ROWS and "theirs" in result]
    parts = [_text(RATIO_LEFT, 28, "Ratio (95% interval)")]
    top = 0
    for (subject, peer), rows in groupby(drawn, lambda result: (result["subject"], result["peer"])):
        parts.append(_text(10, top + 28, f"■ raftmft, {subject}", OURS, "bold"))
        parts.append(_text(BAR_LEFT, top + 28, f"■ {PEERS[peer]}", THEIRS, "bold"))
        top += HEADING_HEIGHT
        for result in rows:
            parts += _row(result, top)
            top += ROW_HEIGHT
    start = (
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{top}" viewBox="0 0 {WIDTH} {top}"'
        ' font-family="sans-serif" font-size="12">'
    )
    return "\n".join([start, '<rect width="100%" height="100%" fill="white"/>', *parts, "</svg>\n"])
