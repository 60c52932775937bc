"""Parses the source of raftmft, and reports violations of its rules."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

import raftmft

ROOT = Path(raftmft.__file__).parent


def modules() -> list[Path]:
    return sorted(ROOT.rglob("*.py"))


def assert_no_violations(violations: Iterable[tuple[Path, int, str]]) -> None:
    """Fails with one line for each (file, line number, message)."""
    lines = [f"{path.relative_to(ROOT.parent)}:{line}: {message}" for path, line, message in violations]
    if lines:
        raise AssertionError("\n".join([f"{len(lines)} violation(s):", *lines]))
