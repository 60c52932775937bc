"""Chooses and digests the rows that members compare at one point (divergence.py), however large the tables are.

Each table contributes its HEAD_ROWS highest keys. That is all of a small table, and the newest rows of one whose keys
are Raft indexes. A larger table also contributes a *slice*, which begins at its cursor. The cursor descends, so new
rows cannot keep it from reaching the end, where it starts again. Slices double in size on the way, so that most of the
work goes to the largest tables.

The cursors are replicated, so all members choose the same rows. They advance halfway between two points, when the
digest's thread has read the rows that they skip into the page cache.
"""

from __future__ import annotations

import hashlib
import sqlite3
from collections.abc import Mapping, Sequence

from raftmft.core.levels import compared_columns
from raftmft.core.machine.database import level_of

HEAD_ROWS = 1000
MAX_SLICE_ROWS = 16_000
MAX_KEY_COLUMNS = 4
"""The number of key columns in `digest_cursors`."""
ROW_WEIGHTS = {"audit_blooms": 64, "staged": 64}
"""Each row of these tables counts as this many, because it has tens of kilobytes or more."""
_ROWS_PER_UPDATE = 100

Tables = Mapping[str, str]
"""The key columns of each table, as returned by `Features.tables`."""
_Range = tuple[int, Sequence[object]]
"""A number of rows, and the key of the first one. The empty key stands for the highest."""


def digest_slices(db: sqlite3.Connection, tables: Tables) -> bytes:
    """Returns the SHA-256 of the head and the current slice of each table. Call it in a read transaction."""
    sha = hashlib.sha256()
    level = level_of(db)
    head: _Range = (HEAD_ROWS, ())
    cursors = _cursors(db)
    for table, key in tables.items():
        sha.update(b"%s\n" % table.encode())
        ranges = [head, cursors[table]] if table in cursors else [head]
        for count, start in ranges:
            rows = _descend(db, table, key, start, compared_columns(table, level), _rows(table, count))
            while page := rows.fetchmany(_rows(table, _ROWS_PER_UPDATE)):
                sha.update(ascii(page).encode())  # repr() depends on the Unicode tables of the Python version
    return sha.digest()


def advance_slices(db: sqlite3.Connection, tables: Tables) -> None:
    """Moves each cursor to the next slice of its table. This is part of `apply`."""
    head: _Range = (HEAD_ROWS, ())
    cursors = _cursors(db)
    db.execute("DELETE FROM digest_cursors")
    for table, key in tables.items():
        # The next slice follows the current one or, if that reaches the end of the table, the head.
        ranges = [cursors[table], head] if table in cursors else [head]
        for count, start in ranges:
            if following := _descend(db, table, key, start, key, count=1, skip=_rows(table, count)).fetchone():
                padding = [None] * (MAX_KEY_COLUMNS - len(following))
                db.execute(
                    "INSERT INTO digest_cursors VALUES (?,?,?,?,?,?)",
                    (table, min(2 * count, MAX_SLICE_ROWS), *following, *padding),
                )
                break


def _rows(table: str, count: int) -> int:
    return max(1, count // ROW_WEIGHTS.get(table, 1))


def _cursors(db: sqlite3.Connection) -> dict[str, _Range]:
    """Returns the current slice of each table that has one."""
    return {
        table: (count, [value for value in key if value is not None])
        for table, count, *key in db.execute("SELECT * FROM digest_cursors")
    }


def _descend(
    db: sqlite3.Connection, table: str, key: str, start: Sequence[object], columns: str, count: int, skip: int = 0
) -> sqlite3.Cursor:
    """Selects rows in descending order, from the key `start`, or from the highest key if `start` is empty."""
    condition = f"({key}) <= ({','.join('?' * len(start))})" if start else "1"
    order = key.replace(",", " DESC,")
    return db.execute(
        f"SELECT {columns} FROM {table} WHERE {condition} ORDER BY {order} DESC LIMIT ? OFFSET ?", (*start, count, skip)
    )
