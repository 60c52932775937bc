"""Deletes the rows that were derived from removed audit records. Queries already ignore them. All of this blocks.

A pass walks each table by its key, one slice per transaction. `pruning` has its cursor and the start that it works for,
so a further removal does not restart it. The parts of derived.py come last.
"""

from __future__ import annotations

import json
import sqlite3
from typing import Any, NamedTuple

from raftmft.features.transfers import blocks, derived, terms
from raftmft.features.transfers.database import boot_id, first_key, start_of

SLICE_ROWS = 4096


class _Table(NamedTuple):
    """With `is_prefix`, the rows that meet the condition come first in the order of `key`."""

    name: str
    key: str
    condition: str
    is_prefix: bool = False


_TABLES = (
    _Table("pending", "no", "no < :key", True),
    _Table("partials", "user, path", "no < :key"),
    _Table("places", "directory, name, idx", "idx <= :index"),
    _Table(
        "directories",
        "parent, name",
        "NOT EXISTS (SELECT 1 FROM places WHERE directory = directories.id) AND NOT "
        "EXISTS (SELECT 1 FROM directories d WHERE d.parent = directories.id)",
    ),
    _Table("moves", "source, idx", "idx <= :index"),
    _Table("additions", "user", "idx <= :index"),
    _Table("removed_connections", "name", "idx <= :index"),
    _Table("misses", "id", "idx <= :index", True),
    _Table("archived", "session, path", "idx <= :index"),
    _Table("shares", "location, idx", "idx <= :index"),
    _Table("link_steps", "link, no", "idx <= :index"),
    _Table("reports", "idx, location", "idx <= :index", True),
    _Table("events", "id", "transfer < :key"),
    _Table("pushes", "transfer, no", "idx <= :index"),
    _Table("closings", "event", "idx <= :index"),
    _Table("steps", "owner, no, what", "owner < :key", True),
    _Table("transfers", "no", "no < :key", True),
    _Table("sessions", "id", "used_idx <= :index AND id NOT IN (SELECT session FROM live)"),
    _Table("blocks", "field, block", "block <= :block"),  # a search builds a missing block from the rows
    _Table("sums", "span, user", "span <= :records", True),
    _Table("terms", "segment", "segment < :segment", True),
)
_LARGE_ROWS = {"blocks": 64, "terms": 64}
"""The slices of tables whose rows have about 100 KB."""


def step(db: sqlite3.Connection) -> bool:
    """Prunes one slice. Returns False if there was nothing left to do."""
    with db:
        db.execute("BEGIN IMMEDIATE")
        records, index, key, number, cursor = db.execute("SELECT * FROM pruning").fetchone()
        if number is None:
            if (start := start_of(db)).records == records:
                return False
            records, index, key, number = start.records, start.raft_index, first_key(db), 0
        following: list[Any] | int | None
        if number == len(_TABLES):
            following = derived.prune(db, key, blocks.BLOCK_RECORDS, json.loads(cursor) or 0)
        else:
            following = _prune_slice(
                db,
                _TABLES[number],
                json.loads(cursor),
                {
                    "records": records,
                    "key": key,
                    "index": index,
                    "block": records // blocks.BLOCK_RECORDS,
                    "segment": terms.first_whole_segment(records),
                },
            )
        if following is None:
            number = number + 1 if number < len(_TABLES) else None
        db.execute(
            "UPDATE pruning SET count = ?, idx = ?, key = ?, number = ?, cursor = ?",
            (records, index, key, number, json.dumps(following)),
        )
        db.execute("UPDATE position SET boot = ?", (boot_id(),))
    return True


def _prune_slice(
    db: sqlite3.Connection, table: _Table, cursor: list[Any] | None, values: dict[str, Any]
) -> list[Any] | None:
    """Prunes the slice that begins at the key `cursor`. Returns the first key of the next slice, if one is needed."""

    def bound(comparison: str, name: str, key: list[Any] | None) -> str:
        named = {f"{name}{number}": value for number, value in enumerate(key or ())}
        values.update(named)
        return f"({table.key}) {comparison} (:{', :'.join(named)})" if named else "1"

    low = bound(">=", "low", cursor)
    following = db.execute(
        f"SELECT {table.key} FROM {table.name} WHERE {low} ORDER BY {table.key} LIMIT 1 "
        f"OFFSET {_LARGE_ROWS.get(table.name, SLICE_ROWS)}",
        values,
    ).fetchone()
    high = bound("<", "high", following)
    # The plus keeps SQLite from choosing an index for the condition instead of the slice.
    deleted = db.execute(f"DELETE FROM {table.name} WHERE {low} AND {high} AND +({table.condition})", values).rowcount
    return None if following is None or (table.is_prefix and not deleted) else list(following)
