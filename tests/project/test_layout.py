"""Tests can be found: their directories mirror the packages, and what they share is in tests/support."""

from __future__ import annotations

import ast
import re
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

CHECKOUT = Path(__file__).parents[2]
TESTS = CHECKOUT / "tests"
MAX_MODULES_PER_DIRECTORY = 40
KINDS = ("docs", "e2e", "files/model", "fuzz", "panel", "project", "sim")
"""Directories for a kind of test. Every other directory with tests has the name of a package."""
HELPER_DIRECTORIES = ("support", "soaks", "sim", "fuzz")
"""The last three contain programs that scripts/ runs."""
MODULES = sorted(path.relative_to(TESTS) for path in TESTS.rglob("*.py"))
TEST_MODULES = [path for path in MODULES if path.match("test_*.py")]
TEST_MODULE_NAME = re.compile(r"tests(\.\w+)*\.(test_\w+|conftest)\b")


def is_below(path: Path, directories: tuple[str, ...]) -> bool:
    return any(path.is_relative_to(directory) for directory in directories)


def imported_tests(source: str) -> Iterator[str]:
    """The test modules that `source` imports, also in programs that it keeps in strings."""
    for statement in re.findall(r"^ *((?:from|import) tests(?:[^\n(]*\([^)]*\)|.*))", source, re.MULTILINE):
        node = ast.parse(statement).body[0]
        assert isinstance(node, ast.Import | ast.ImportFrom)
        package = f"{node.module}." if isinstance(node, ast.ImportFrom) else ""
        yield from (match[0] for alias in node.names if (match := TEST_MODULE_NAME.match(package + alias.name)))


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("from tests.a.test_b import c", ["tests.a.test_b"]),
        ("def f():\n    from tests.a import (\n        b,\n        test_c,\n    )", ["tests.a.test_c"]),
        ("import tests.a.conftest as b", ["tests.a.conftest"]),
        ("from tests.support.a import b", []),
    ],
)
def test_each_form_of_import_is_recognized(source: str, expected: list[str]) -> None:
    assert list(imported_tests(source)) == expected


def test_nothing_imports_a_test_module() -> None:
    paths = [path for directory in ("tests", "bench", "scripts") for path in (CHECKOUT / directory).rglob("*.py")]
    found = [
        f"{path.relative_to(CHECKOUT)} imports {name}" for path in paths for name in imported_tests(path.read_text())
    ]
    assert not found, "move what is shared to tests/support"


def test_helpers_are_in_the_support_package() -> None:
    helpers = [path for path in MODULES if path not in TEST_MODULES and path.name not in ("__init__.py", "conftest.py")]
    assert not [path for path in helpers if not is_below(path, HELPER_DIRECTORIES)]


def test_directories_mirror_the_packages() -> None:
    directories = {path.parent for path in TEST_MODULES if not is_below(path, KINDS)}
    assert not [path for path in directories if not (CHECKOUT / "raftmft" / path / "__init__.py").exists()]


def test_each_directory_is_a_package() -> None:
    """Otherwise pytest cannot import two test modules of the same name."""
    assert not {parent for path in TEST_MODULES for parent in path.parents if parent / "__init__.py" not in MODULES}


def test_no_directory_is_large() -> None:
    sizes = Counter(path.parent for path in MODULES)
    assert not {directory: size for directory, size in sizes.items() if size > MAX_MODULES_PER_DIRECTORY}
