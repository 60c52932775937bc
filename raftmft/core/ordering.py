"""Builds the ORDER BY clause of a list that administrators can sort by column."""

from __future__ import annotations

from collections.abc import Mapping


def order_by(sort: str, expressions: Mapping[str, str], unique: str) -> str:
    """Returns the clause for `sort`, which is a key of `expressions`, preceded by "-" for descending order.

    `unique` orders the rows that are otherwise equal, so that consecutive pages neither repeat nor skip a row. It is
    the only criterion if `sort` is empty.
    """
    if not sort:
        return f"ORDER BY {unique}"
    return f"ORDER BY {expressions[sort.removeprefix('-')]}{' DESC' if sort.startswith('-') else ''}, {unique}"
