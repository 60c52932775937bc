"""Whoever follows a reference finds something: each .md or .py file that a text names is there, and each test too.

Looked through are docstrings, comments and pages. A file may be named by the end of its path: `raft/journal.py` is
raftmft/raft/journal.py. A star stands for any name: `test_client_*.py`.
"""

from __future__ import annotations

import ast
import functools
import io
import re
import tokenize
from collections.abc import Iterator
from fnmatch import fnmatch
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[2]
FOLDERS = ("raftmft", "tests", "bench", "scripts", "docs", "deploy")
FILES = [
    path
    for path in (*ROOT.glob("*"), *(path for folder in FOLDERS for path in (ROOT / folder).rglob("*")))
    if path.is_file() and "__pycache__" not in path.parts
]
ENDS: dict[str, list[Path]] = {}
for file in FILES:
    for start in range(len(file.relative_to(ROOT).parts)):
        ENDS.setdefault("/".join(file.relative_to(ROOT).parts[start:]), []).append(file)
NAME = re.compile(r"(?<![\w/.*-])((?:\.\.?/)*[\w*][\w./*-]*\.(?:md|py))(?:::(\w+))?(?![\w/])")


def texts(path: Path) -> Iterator[str]:
    """The prose of a file, if it may contain a broken reference."""
    text = path.read_text()
    if path.suffix != ".py":
        yield re.sub(r"```.*?```", "", text, flags=re.DOTALL)  # commands may name files that a reader makes
        return
    candidates = "\n".join(line for line in text.splitlines() if ".md" in line or ".py" in line)
    if all(is_there(match[1], match[2]) for match in NAME.finditer(candidates)):
        return  # parsing is slow, and only needed to tell prose from code
    for node in ast.walk(ast.parse(text)):
        if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant) and isinstance(node.value.value, str):
            yield node.value.value
    for token in tokenize.generate_tokens(io.StringIO(text).readline):
        if token.type == tokenize.COMMENT:
            yield token.string


@functools.cache
def is_there(name: str, test: str | None) -> bool:
    """Whether a file has this name, and this test if one is named."""
    end = re.sub(r"^(\.\.?/)+", "", name)
    if "*" in end:
        return any(fnmatch(path, end) for path in ENDS)
    return any(test is None or f"def {test}(" in path.read_text() for path in ENDS.get(end, ()))


def test_referenced_files_and_tests_exist() -> None:
    lost = {
        f"{path.relative_to(ROOT)}: {match[0]}"
        for path in FILES
        if path.suffix in (".py", ".md", ".cfg", ".service", "") and path.name != "LICENSE"
        for text in texts(path)
        for match in NAME.finditer(text)
        if not is_there(match[1], match[2])
    }
    assert not lost
