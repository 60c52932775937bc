"""Checks a page with axe-core, and for tables that are too wide."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

AXE = Path(sys.prefix) / "node/node_modules/axe-core/axe.min.js"


def faults(page, without=()):
    """Returns what axe-core finds, except in the elements that match the selectors in `without`."""
    if not AXE.exists():
        pytest.skip("axe-core is missing")
    if not page.evaluate("'axe' in window"):
        page.evaluate(AXE.read_text())
    return page.evaluate("""async (exclude) => {
      const { violations } = await axe.run({ exclude }, { resultTypes: ["violations"], preload: false });
      return violations.map(({ id, nodes }) => [location.hash, id, nodes[0].html, nodes[0].failureSummary]);
    }""", list(without))


def too_wide(page):
    """Returns the text of each cell that cannot be read without scrolling sideways, and "page" if the page scrolls."""
    return page.evaluate("""() => [
      ...(document.documentElement.scrollWidth > innerWidth ? ["page"] : []),
      ...[...document.querySelectorAll(".table tbody td")]
        .filter((cell) => cell.getBoundingClientRect().right > innerWidth || cell.scrollWidth > cell.clientWidth + 1)
        .map((cell) => cell.textContent)]""")
