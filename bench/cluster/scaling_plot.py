"""Draws the results of the benchmark `scaling` as an SVG image, with one panel per workload."""

from __future__ import annotations

from collections.abc import Iterator
from html import escape
from typing import Any

PANEL_WIDTH = 360
PANEL_HEIGHT = 230
COLUMNS = 2
LEGEND_HEIGHT = 30
LEFT = 45
RIGHT = 315
TOP = 45
BOTTOM = 195
COLORS = ("#1565c0", "#b45309")
GRAY = "#767676"


def _text(x: float, y: float, text: str, color: str = "#222") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" fill="{color}">{escape(text)}</text>'


def _line(points: list[tuple[float, float]], color: str, dashes: str = "none") -> str:
    path = " ".join(f"{x:.0f},{y:.0f}" for x, y in points)
    return f'<polyline points="{path}" fill="none" stroke="{color}" stroke-width="1.5" stroke-dasharray="{dashes}"/>'


def _panel(rows: list[dict[str, Any]], versions: list[str]) -> Iterator[str]:
    def point(nodes: int, per_s: float) -> tuple[float, float]:
        across = (nodes - sizes[0]) / max(1, sizes[-1] - sizes[0])
        return LEFT + across * (RIGHT - LEFT), BOTTOM - per_s / highest * (BOTTOM - TOP)

    sizes = sorted({row["nodes"] for row in rows})
    first = rows[0]
    linear = first["per_s"] * sizes[-1] / sizes[0]
    highest = max(linear, *(row["per_s"] for row in rows))
    yield _text(PANEL_WIDTH / 2, 25, f"{first['workload'].capitalize()}, {first['unit']} per second")
    yield _line([(LEFT, BOTTOM), (RIGHT, BOTTOM)], GRAY)
    yield _text(LEFT - 12, BOTTOM + 4, "0", GRAY)
    yield _line([point(sizes[0], first["per_s"]), point(sizes[-1], linear)], GRAY, "4")
    for nodes in sizes:
        yield _text(point(nodes, 0)[0], BOTTOM + 20, f"{nodes} nodes")
    for version, color, label_offset in zip(versions, COLORS, (-9, 16), strict=False):
        points = {point(row["nodes"], row["per_s"]): row["per_s"] for row in rows if row["version"] == version}
        yield _line(list(points), color)
        for (x, y), per_s in points.items():
            yield f'<circle cx="{x:.0f}" cy="{y:.0f}" r="3" fill="{color}"/>'
            yield _text(x, y + label_offset, f"{per_s:,.0f}", color)


def svg(rows: list[dict[str, Any]]) -> str:
    """Returns the image. The rows of each workload are ordered by version and then by the number of nodes."""
    workloads, versions = (list(dict.fromkeys(row[key] for row in rows)) for key in ("workload", "version"))
    width = COLUMNS * PANEL_WIDTH
    height = -(-len(workloads) // COLUMNS) * PANEL_HEIGHT + LEGEND_HEIGHT
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" viewBox="0 0 {width} {height}"'
        ' font-family="sans-serif" font-size="13" text-anchor="middle">',
        '<rect width="100%" height="100%" fill="white"/>',
    ]
    for number, workload in enumerate(workloads):
        down, across = divmod(number, COLUMNS)
        parts += [
            f'<g transform="translate({across * PANEL_WIDTH},{down * PANEL_HEIGHT})">',
            *_panel([row for row in rows if row["workload"] == workload], versions),
            "</g>",
        ]
    legend = [
        *((f"● {version}", color) for version, color in zip(versions, COLORS, strict=False)),
        ("- - linear scaling", GRAY),
    ]
    parts += [_text(width * number / (len(legend) + 1), height - 12, *entry) for number, entry in enumerate(legend, 1)]
    return "\n".join([*parts, "</svg>\n"])
