"""The hand-written manual stays short enough to be read. Words are counted as by `wc -w`, including code and tables."""

from __future__ import annotations

import pytest

from scripts.manual import contents, reference

pytestmark = pytest.mark.slow

GUIDES = ("getting-started/", "partners/", "accounts/", "automation/", "operations/", "recovery/")


@pytest.fixture(scope="module")
def words() -> dict[str, int]:
    """Returns the number of words of each hand-written page, by its path in docs/."""
    generated = {name for name, text in reference.pages().items() if contents.MARKER not in text}
    pages = {path.relative_to(contents.DOCS).as_posix(): path for path in contents.DOCS.rglob("*.md")}
    return {name: len(path.read_text().split()) for name, path in pages.items() if name not in generated}


@pytest.mark.parametrize(
    ("prefixes", "limit"),
    [(GUIDES, 45_000), ("performance.md", 1_500), ("", 95_000)],
    ids=["guides", "performance", "all"],
)
def test_the_pages_stay_within_their_limit(words: dict[str, int], prefixes: str | tuple[str, ...], limit: int) -> None:
    total = sum(count for name, count in words.items() if name.startswith(prefixes))
    assert 0 < total <= limit, "shorten a page; see docs/internals/index.md for where a fact belongs"
