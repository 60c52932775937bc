"""./scripts/test, which leaves out what is slow, shows each promise of docs/contract.md at least once."""

from __future__ import annotations

import ast
import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]
PROMISES = re.findall(r"^(\d+)\. \*\*(.*?)\*\*.*?\*Tests:\*(.*?)(?=^\d+\. |^## )",
                      (ROOT / "docs/contract.md").read_text(), re.DOTALL | re.MULTILINE)


def runs(path: Path) -> bool:
    """Whether a test of this file is not marked slow."""
    body = ast.parse(path.read_text()).body
    marks = [ast.unparse(node.value) for node in body if isinstance(node, ast.Assign)
             and ast.unparse(node.targets[0]) == "pytestmark"]
    return not any("slow" in mark for mark in marks) and any(
        isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and node.name.startswith("test_")
        and not any(ast.unparse(mark) == "pytest.mark.slow" for mark in node.decorator_list) for node in body)


def test_there_are_nine() -> None:
    assert [number for number, _, _ in PROMISES] == [str(number) for number in range(1, 10)]


@pytest.mark.parametrize(("name", "tests"), [promise[1:] for promise in PROMISES])
def test_a_promise_is_shown(name: str, tests: str) -> None:
    assert any(runs(ROOT / path) for path in re.findall(r"tests/[\w/]+\.py", tests)), name
