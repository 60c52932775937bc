"""Outside `core`, no code knows a feature level up to the previous release's (node/members/level_gate.py)."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator

import pytest

from raftmft.core import command
from raftmft.core.levels import PREVIOUS_RELEASE
from tests.support.source_checks import ROOT, assert_no_violations, modules

pytestmark = pytest.mark.slow

OLD_NAMES = {name for name, value in vars(command).items() if type(value) is int and value <= PREVIOUS_RELEASE}
DEFINING_MODULES = ("raftmft.core.command", "raftmft.core.levels")
GATE = ("node/members/level_gate.py", "node/runtime/epoch.py", "server/components.py")
"""These may name PREVIOUS_RELEASE. Anywhere else, a condition on it would be constant."""
LEVEL_VALUE = re.compile(r"(\.level|\.supports|feature_level'?\]?)$")
LEVEL_IN_NAME_OR_TEXT = re.compile(r"(?<!security )level[ _](\d+)", re.IGNORECASE)


def level_names(tree: ast.AST) -> Iterator[tuple[int, str]]:
    """Yields the line and the name of everything that is taken from the modules that define the levels."""
    for node in ast.walk(tree):
        match node:
            case ast.ImportFrom(module, names) if module in DEFINING_MODULES:
                yield from ((node.lineno, alias.name) for alias in names)
            case ast.Attribute(ast.Name("levels" | "command"), name):
                yield node.lineno, name


def compared_numbers(tree: ast.AST) -> Iterator[tuple[int, str]]:
    for node in ast.walk(tree):
        if isinstance(node, ast.Compare):
            sides = [node.left, *node.comparators]
            has_number = any(isinstance(side, ast.Constant) and type(side.value) is int for side in sides)
            if has_number and any(LEVEL_VALUE.search(ast.unparse(side)) for side in sides):
                yield node.lineno, ast.unparse(node)


def old_levels_in(source: str, is_gate: bool = False) -> Iterator[tuple[int, str]]:
    forbidden = OLD_NAMES if is_gate else OLD_NAMES | {"PREVIOUS_RELEASE"}
    tree = ast.parse(source)
    yield from ((line, name) for line, name in level_names(tree) if name in forbidden)
    yield from compared_numbers(tree)
    for line, text in enumerate(source.splitlines(), 1):
        for found in LEVEL_IN_NAME_OR_TEXT.finditer(text):
            if int(found[1]) <= PREVIOUS_RELEASE:
                yield line, found[0]


def test_only_core_knows_the_old_levels() -> None:
    sources = {path: path.read_text() for path in modules() if not path.is_relative_to(ROOT / "core")}
    assert_no_violations(
        (path, line, what)
        for path, source in sources.items()
        for line, what in old_levels_in(source, is_gate=path.relative_to(ROOT).as_posix() in GATE)
    )


@pytest.mark.parametrize(
    "source",
    [
        "from raftmft.core.command import SHARING",
        "is_on = epoch.level >= levels.RELEASE_0_6",
        "is_on = epoch.level >= levels.PREVIOUS_RELEASE",
        "is_on = status['feature_level'] > 8",
        "is_on = policies.is_level_13",
    ],
)
def test_each_way_of_naming_an_old_level_is_found(source: str) -> None:
    assert list(old_levels_in(source))
