"""Condenses the results of tests/e2e/clients/test_delivery_*.py into the tables of the client guide."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path

from tests.support.clients import reader_matrix
from tests.support.clients.delivery_matrix import CELLS, DELIVERED, FAILS, REFUSED, RESTARTED, RESUMED, Cell
from tests.support.clients.readers import READERS
from tests.support.clients.uploaders import UPLOADERS

GUIDE = Path(__file__).parents[2] / "docs/reference/clients.md"
PRECEDENCE = (FAILS, REFUSED, RESUMED, RESTARTED, DELIVERED)
"""A column shows the first of these that one of its cells has. Whether anything is left to resume depends on timing."""


def _direct(destination: str, is_cut: bool) -> Callable[[Cell], bool]:
    return lambda cell: cell.destination.name.startswith(destination) and cell.is_cut == is_cut and not cell.has_proxy


COLUMNS: dict[str, Callable[[Cell], bool]] = {
    "Home": _direct("home", False),
    "Drop box": _direct("drop-box", False),
    "Overwrite": _direct("existing", False),
    "Proxy": lambda cell: cell.has_proxy and not cell.is_cut,
    "Home, cut": _direct("home", True),
    "Drop box, cut": _direct("drop-box", True),
    "Overwrite, cut": _direct("existing", True),
    "Proxy, cut": lambda cell: cell.has_proxy and cell.is_cut,
}
HEADER = "| Client | Protocol | " + " | ".join(COLUMNS) + " |"
READERS_HEADER = "| Reader | Protocol | " + " | ".join(map(str.capitalize, reader_matrix.READ_SITUATIONS)) + " |"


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
    return _table(HEADER, names_by_row)


def render_readers(results: dict[str, str]) -> str:
    """Like `render`, for downloads after an interrupted overwrite."""
    names_by_row: dict[tuple[str, ...], list[str]] = {}
    for reader in READERS:
        if cells := [cell for cell in reader_matrix.CELLS if cell.client is reader and str(cell) in results]:
            entries = [
                _entry({results[str(cell)] for cell in cells if cell.situation == situation})
                for situation in reader_matrix.READ_SITUATIONS
            ]
            names_by_row.setdefault((reader.protocol, *entries), []).append(reader.name)
    return _table(READERS_HEADER, dict(sorted(names_by_row.items())))


def _table(header: str, names_by_row: dict[tuple[str, ...], list[str]]) -> str:
    rows = ["| " + " | ".join([", ".join(names), *row]) + " |" for row, names in names_by_row.items()]
    return "\n".join([header, "|---" * (header.count("|") - 1) + "|", *rows])


def update_guide(results: dict[str, str]) -> None:
    """Replaces the guide's tables. Exits with a message unless every cell has run."""
    if any(results.get(str(cell)) not in (*PRECEDENCE, "FAILED") for cell in (*CELLS, *reader_matrix.CELLS)):
        raise SystemExit(f"{GUIDE.name} is unchanged, because some cells did not run; select all with -k delivery")
    text = GUIDE.read_text()
    for header, table in ((HEADER, render(results)), (READERS_HEADER, render_readers(results))):
        text, count = re.subn(re.escape(header) + r"(\n\|.*)*", table, text)
        assert count == 1, f"{GUIDE.name} must have one table that begins with {header}"
    GUIDE.write_text(text)
