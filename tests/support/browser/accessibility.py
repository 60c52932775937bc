"""Checks a page with axe-core, and for tables that are too wide."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from tests.support import tiers

AXE = Path(sys.prefix) / "node/node_modules/axe-core/axe.min.js"


def faults(page, without=()):
    """Returns what axe-core finds, except in the elements that match the selectors in `without`."""
    if not AXE.exists():
        pytest.skip("axe-core is missing")
    if not page.evaluate("'axe' in window"):
        page.evaluate(AXE.read_text())
    return page.evaluate(
        """async (exclude) => {
      const { violations } = await axe.run({ exclude }, { resultTypes: ["violations"], preload: false });
      return violations.map(({ id, nodes }) => [location.hash, id, nodes[0].html, nodes[0].failureSummary]);
    }""",
        list(without),
    )


def faults_in_soak(page):
    """As `faults`, but only in a soak. For a view that the suite checks elsewhere, with other data."""
    return faults(page) if tiers.IN_SOAK else []


def too_wide(page):
    """Returns the text of each cell that cannot be read without scrolling sideways, and "page" if the page scrolls."""
    return page.evaluate("""() => [
      ...(document.documentElement.scrollWidth > innerWidth ? ["page"] : []),
      ...[...document.querySelectorAll(".table tbody td")]
        .filter((cell) => cell.getBoundingClientRect().right > innerWidth || cell.scrollWidth > cell.clientWidth + 1)
        .map((cell) => cell.textContent)]""")


def misplaced(page):
    """Describes what scrolls sideways, leaves its box or overlaps a neighbor, and names that break into many lines."""
    return page.evaluate("""() => {
      const found = document.documentElement.scrollWidth > innerWidth ? ["the page scrolls sideways"] : [];
      const each = (selector) => [...document.querySelectorAll(selector)].filter((one) => one.checkVisibility());
      const report = (what, element) => found.push(`${what}: ${element.textContent.slice(0, 60)}`);
      for (const box of each(".table, td, dd, .card, .notice, .problems li > *, header, #verdict, .sidebar")) {
        if (box.scrollWidth > box.clientWidth + 1) report(`${box.scrollWidth - box.clientWidth} px too wide`, box);
      }
      const parts = each(":is(main, header) :is(.badge, button, input, select, bdi, time):not(thead *, .skip)")
        .flatMap((element) => [...element.getClientRects()].map((rect) => ({ element, rect })));
      const overlap = (a, b) => Math.min(a.right, b.right) - Math.max(a.left, b.left) > 2
        && Math.min(a.bottom, b.bottom) - Math.max(a.top, b.top) > 2;
      parts.forEach((a, at) => {
        const covers = (b) => overlap(a.rect, b.rect) && !a.element.contains(b.element);
        if (parts.slice(at + 1).some(covers)) report("overlaps", a.element);
      });
      for (const name of each("main bdi").filter(({ textContent }) => !textContent.includes(" "))) {
        const lines = name.getClientRects().length;
        if (lines > Math.max(2, Math.ceil(name.textContent.length / 20))) report(`${lines} lines`, name);
      }
      return [...new Set(found)];
    }""")
