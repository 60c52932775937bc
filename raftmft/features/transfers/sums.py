"""Sums of transfers, with which counting any range of keys takes about the same time however many transfers it has.

A *span* is an aligned range of keys whose length is 2 to the power of SPAN_BITS[level]. Once the index has all
records of a span, it stores a row of sums for each user name in it, and one for ALL. A range is counted from the
longest spans that fit into it, and from the transfers at its two ends. The order of keys is also that of times, so the
result is exact for any period, and no time zone is built into the sums.

As in searches, temporary users and merged rows do not count. All functions block.
"""

from __future__ import annotations

import json
import sqlite3
from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

from raftmft.core.names import TEMPORARY_NAMES_SQL
from raftmft.features.transfers.database import start_of
from raftmft.features.transfers.indexing.values import FAILING

SPAN_BITS = (14, 17, 20, 23)
"""The shortest span bounds the transfers that are read at each end of a range. Each further length costs space."""
ALL = ":all"
"""No user name has a colon."""


class Counts(NamedTuple):
    """Uploads and downloads are those that have succeeded. `undelivered` are those whose delivery is FAILING."""

    uploads: int = 0
    upload_bytes: int = 0
    downloads: int = 0
    download_bytes: int = 0
    failed: int = 0
    undelivered: int = 0

    @property
    def files(self) -> int:
        """The successful transfers."""
        return self.uploads + self.downloads


_SUMS = ", ".join(f"coalesce(sum({name}), 0)" for name in Counts._fields)
_TRANSFERS = f"""(SELECT no, user,
    kind = 'upload' AND result = 'ok' AS uploads,
    CASE WHEN kind = 'upload' AND result = 'ok' THEN size END AS upload_bytes,
    kind = 'download' AND result = 'ok' AS downloads,
    CASE WHEN kind = 'download' AND result = 'ok' THEN size END AS download_bytes,
    CASE WHEN result = 'failed' THEN coalesce(times, 1) END AS failed,
    delivery IN {FAILING} AND result != 'failed' AS undelivered
    FROM transfers WHERE merged IS NULL AND user NOT {TEMPORARY_NAMES_SQL})"""
_IN_LIST = "IN (SELECT value FROM json_each(?))"


def added(counts: Iterable[Sequence[int]]) -> Counts:
    """Returns the sum of some counts."""
    return Counts(*map(sum, zip(*counts, strict=True)))


def count(db: sqlite3.Connection, low: int, high: int, names: Collection[str] | None = None) -> Counts:
    """Counts the transfers with low <= key < high, of some user names or of all."""
    return added(
        db.execute(f"SELECT {_SUMS} FROM {rows}", values).fetchone() for rows, values in _sources(low, high, names)
    )


def files_by_name(db: sqlite3.Connection, low: int, high: int, names: Collection[str] | None) -> dict[str, int]:
    """Returns the number of successful transfers with low <= key < high for each user name that has any."""
    files: dict[str, int] = defaultdict(int)
    for rows, values in _sources(low, high, names, is_by_name=True):
        for name, number in db.execute(
            f"SELECT user, sum(uploads + downloads) AS n FROM {rows} GROUP BY 1 HAVING n", values
        ):
            files[name] += number
    return files


def update(db: sqlite3.Connection, before: int, records: int, changed: Collection[int]) -> None:
    """Brings the sums up to date after a batch from `before` to `records`, which has changed some transfers."""
    start = start_of(db).records
    older = [no for no in changed if no >> SPAN_BITS[0] < (before + 1) >> SPAN_BITS[0]]
    changes = db.execute(f"SELECT no, user FROM transfers WHERE no {_IN_LIST}", (json.dumps(older),)).fetchall()
    for level, bits in enumerate(SPAN_BITS):
        known = (before + 1) >> bits
        stale: dict[int, set[str]] = defaultdict(set)
        for no, user in changes:
            if no >> bits < known:
                stale[no >> bits].add(user)
        for number in (*stale, *range(known, (records + 1) >> bits)):
            if not start or number << bits > start:  # no range includes a span that begins before the index
                _store(db, number << bits, level, stale.get(number))


def _store(db: sqlite3.Connection, low: int, level: int, names: set[str] | None) -> None:
    """Stores the sums of some names, or of all, in the span that begins at `low`. It reads the shorter spans."""
    span = low + level
    db.execute(f"DELETE FROM sums WHERE span = ? AND user {_IN_LIST}", (span, json.dumps([ALL, *(names or ())])))
    for rows, values in _sources(low, low + (1 << SPAN_BITS[level]), names, is_by_name=True, lengths=SPAN_BITS[:level]):
        db.execute(f"INSERT INTO sums SELECT ?, user, {_SUMS} FROM {rows} GROUP BY user", (span, *values))
    db.execute(f"INSERT INTO sums SELECT ?1, ?2, {_SUMS} FROM sums WHERE span = ?1", (span, ALL))


def _sources(
    low: int,
    high: int,
    names: Collection[str] | None,
    *,
    is_by_name: bool = False,
    lengths: Sequence[int] | None = None,
) -> list[tuple[str, tuple[object, ...]]]:
    """Returns the FROM and WHERE clauses, with their values, of the rows that make up a range."""
    spans, ends = _cover(low, high, SPAN_BITS if lengths is None else lengths)
    of_names, listed = ("", ()) if names is None else (f"AND user {_IN_LIST}", (json.dumps(list(names)),))
    sources: list[tuple[str, tuple[object, ...]]] = [
        (f"{_TRANSFERS} WHERE no >= ? AND no < ? {of_names}", (*end, *listed)) for end in ends
    ]
    if spans:
        of_names = of_names or f"AND user {'!=' if is_by_name else '='} '{ALL}'"
        sources.append((f"sums WHERE span {_IN_LIST} {of_names}", (json.dumps(spans), *listed)))
    return sources


def _cover(low: int, high: int, lengths: Sequence[int]) -> tuple[list[int], list[tuple[int, int]]]:
    """Divides a range into spans, each named by its first key plus its level, and the ranges that remain."""
    if low >= high:
        return [], []
    if not lengths:
        return [], [(low, high)]
    *shorter, bits = lengths
    first = -(-low >> bits) << bits
    end = high >> bits << bits
    if first >= end:
        return _cover(low, high, shorter)
    spans_before, ends_before = _cover(low, first, shorter)
    spans_after, ends_after = _cover(end, high, shorter)
    return [*spans_before, *range(first + len(shorter), end, 1 << bits), *spans_after], ends_before + ends_after
