"""The quick tier shows each promise of docs/contract.md with real processes, in a file that the contract names."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
PROMISES = re.findall(r"^(\d+)\. \*\*.*?\*\*.*?\*Tests:\*(.*?)(?=^\d+\. |^## )",
                      (ROOT / "docs/contract.md").read_text(), re.DOTALL | re.MULTILINE)


def promises_marked_in(path: Path) -> set[str]:
    marks = re.findall(r"pytest\.mark\.promise\(([\d, ]+)\)", path.read_text())
    return {number for mark in marks for number in re.findall(r"\d+", mark)}


def test_there_are_twelve() -> None:
    assert [number for number, _ in PROMISES] == [str(number) for number in range(1, 13)]


@pytest.mark.parametrize(("number", "tests"), PROMISES, ids=[number for number, _ in PROMISES])
def test_a_promise_is_shown(number: str, tests: str) -> None:
    assert any(number in promises_marked_in(ROOT / path) for path in re.findall(r"tests/e2e/[\w/]+\.py", tests))
