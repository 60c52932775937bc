"""Condenses the results of tests/e2e/clients/test_delivery_matrix.py into the table of the client guide."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path

from tests.support.clients.delivery_matrix import CELLS, DELIVERED, FAILS, REFUSED, RESTARTED, RESUMED, Cell
from tests.support.clients.uploaders import UPLOADERS

GUIDE = Path(__file__).parents[2] / "docs/reference/clients.md"
PRECEDENCE = (FAILS, REFUSED, RESUMED, RESTARTED, DELIVERED)
"""A column shows the first of these that one of its cells has. Whether anything is left to resume depends on timing."""


def _direct(destination: str, is_cut: bool) -> Callable[[Cell], bool]:
    return lambda cell: cell.destination.name.startswith(destination) and cell.is_cut == is_cut and not cell.has_proxy


COLUMNS: dict[str, Callable[[Cell], bool]] = {
    "Home": _direct("home", False), "Drop box": _direct("drop-box", False), "Overwrite": _direct("existing", False),
    "Proxy": lambda cell: cell.has_proxy and not cell.is_cut,
    "Home, cut": _direct("home", True), "Drop box, cut": _direct("drop-box", True),
    "Overwrite, cut": _direct("existing", True), "Proxy, cut": lambda cell: cell.has_proxy and cell.is_cut}
HEADER = "| Client | Protocol | " + " | ".join(COLUMNS) + " |"


def _entry(results: set[str]) -> str:
    problems = sorted(results - set(PRECEDENCE))
    return problems[0] if problems else min(results, key=PRECEDENCE.index, default="")


def render(results: dict[str, str]) -> str:
    """The table for these results, which are keyed by the names of their cells. Equal rows are merged."""
    names_by_row: dict[tuple[str, ...], list[str]] = {}
    for client in UPLOADERS:
        if cells := [cell for cell in CELLS if cell.client is client and str(cell) in results]:
            entries = [_entry({results[str(cell)] for cell in cells if shows(cell)}) for shows in COLUMNS.values()]
            name = client.name + " (unclean close allowed)" * client.needs_unclean_close
            names_by_row.setdefault((client.protocol, *entries), []).append(name)
    rows = ["| " + " | ".join([", ".join(names), *row]) + " |" for row, names in names_by_row.items()]
    return "\n".join([HEADER, "|---" * (len(COLUMNS) + 2) + "|", *rows])


def update_guide(results: dict[str, str]) -> None:
    """Replaces the guide's table. Exits with a message unless every cell has run."""
    if any(results.get(str(cell)) not in (*PRECEDENCE, "FAILED") for cell in CELLS):
        raise SystemExit(f"{GUIDE.name} is unchanged, because some cells did not run; select all with -k delivery")
    text, count = re.subn(re.escape(HEADER) + r"(\n\|.*)*", lambda _: render(results), GUIDE.read_text())
    assert count == 1, f"{GUIDE.name} must have one table that begins with {HEADER}"
    GUIDE.write_text(text)
