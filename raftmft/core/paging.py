"""Reads many rows with short queries, so that the reader may pause between any two of them."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

PAGE_ROWS = 64
Rows = Callable[..., list[Any]]
"""Runs a query with the given parameters, and returns all rows."""


def paged(rows: Rows, query: str, *values: Any, after: tuple[Any, ...] = ("",)) -> Iterator[Any]:
    """Yields the rows of a query that is ordered by a unique key, which must be its first columns.

    The query's parameters are the key after which a page begins, and then `values`. A row may have been changed or
    deleted since its page was read.
    """
    while True:
        page = rows(f"{query} LIMIT {PAGE_ROWS}", *after, *values)
        yield from page
        if len(page) < PAGE_ROWS:
            return
        after = page[-1][: len(after)]


def names_in(rows: Rows, table: str, condition: str = "1") -> Iterator[str]:
    """Yields the column `name` of a table in ascending order."""
    return (name for (name,) in paged(rows, f"SELECT name FROM {table} WHERE name > ? AND {condition} ORDER BY name"))
