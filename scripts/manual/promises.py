"""Generates the list of each promise's tests from their marks. It parses the test files, and imports none of them."""

from __future__ import annotations

import ast
import re
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

from scripts.manual.contents import CHECKOUT, DOCS
from scripts.manual.markup import page, paragraph

ContractPart = int | str
"""The number of a promise, or a key of FURTHER_PAGES."""
MARKS = ("pytest.mark.contract", "pytest.mark.promise")
FURTHER_PAGES = {"uploads": "Uploads", "guarantees": "Further guarantees and limits"}
"""Page in docs/reference that is part of the contract -> its title."""


def promises() -> dict[int, str]:
    """Returns the titles of the contract's promises by their numbers."""
    text = (DOCS / "contract.md").read_text(encoding="utf-8")
    return {int(number): title for number, title in re.findall(r"^### (\d+)\. (.+)$", text, re.MULTILINE)}


def marked_files(checkout: Path = CHECKOUT) -> dict[ContractPart, list[str]]:
    """Returns the sorted paths of the test files that have a mark for each subject."""
    found: dict[ContractPart, list[str]] = defaultdict(list)
    for file in sorted(checkout.glob("tests/**/test_*.py")):
        for subject in set(_subjects(file.read_text(encoding="utf-8"))):
            found[subject].append(file.relative_to(checkout).as_posix())
    return dict(found)


def _subjects(source: str) -> Iterator[ContractPart]:
    if not any(mark in source for mark in MARKS):  # parsing every file would take seconds
        return
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and ast.unparse(node.func) in MARKS:
            yield from map(ast.literal_eval, node.args)


def promise_tests_page() -> str:
    """Returns docs/reference/promise-tests.md."""
    files = marked_files()
    headings: dict[ContractPart, str] = {number: f"{number}. {title}" for number, title in promises().items()}
    for name, title in FURTHER_PAGES.items():
        headings[name] = title
    assert files.keys() == headings.keys(), f"unknown, or without tests: {files.keys() ^ headings.keys()}"
    blocks = [
        paragraph(
            "These files of the source tree try to break each promise of the [contract](../contract.md). Those in "
            "`tests/e2e` use real processes and clients."
        )
    ]
    for subject, heading in headings.items():
        blocks += [f"## {heading}", "\n".join(f"- `{path}`" for path in files[subject])]
    return page("Tests of the promises", "the marks `contract` and `promise` in `tests`", *blocks)
