"""Remembers which transfers are in which batch, in the table `events`.

Each file has a row with a negative ID, in a range that the batch's event determines, so its delivery is derived and
pruned like any other. The row of the event itself has the state with which a file joins. Once the batch is closed, that
row also says which records concern all its files.
"""

from __future__ import annotations

import re
import sqlite3
from typing import NamedTuple

_RANGE = 1 << 24
_OF_BATCH = f"BETWEEN -?1 * {_RANGE} AND -?1 * {_RANGE} + {_RANGE - 1}"
OF_EVENT = f"(id = ?1 OR id {_OF_BATCH})"
"""Selects the row of the event ?1, and those of its files if it is a batch."""
EVENT_OF_ROW = f"CASE WHEN id > 0 THEN id ELSE ({_RANGE - 1} - id) / {_RANGE} END"


class Closing(NamedTuple):
    """The name of a closed batch, the number of its files without the marker, and when it was closed."""

    location: str
    files: int
    arrival: int
    time_ms: int


class BatchMembers:
    """The transfers of each batch."""

    def __init__(self, db: sqlite3.Connection) -> None:
        self._db = db

    def of(self, event: int, limit: int = -1) -> list[int]:
        """Returns the transfers of a batch. An event that is no batch has none."""
        return list(
            dict.fromkeys(
                no
                for (no,) in self._db.execute(
                    f"SELECT transfer FROM events WHERE id {_OF_BATCH} LIMIT ?2", (event, limit)
                )
            )
        )

    def caused_by(self, index: int) -> int | None:
        """Returns the transfer that has joined a batch at a Raft index: 0 if several have, and None if none has."""
        row = self._db.execute("SELECT no FROM reports WHERE idx = ? AND location = 'batch'", (index,)).fetchone()
        return row[0] if row else None

    def add(self, event: int, rule: str, transfer: int, location: str, index: int) -> None:
        """Adds a file of this transfer, which has joined at a Raft index."""
        self._db.execute(
            "INSERT OR REPLACE INTO reports (idx, location, no) VALUES (?, 'batch', ?)",
            (index, transfer if self.caused_by(index) in (None, transfer) else 0),
        )
        self._db.execute(
            "INSERT INTO events (id, owner, transfer) VALUES (?1,?2,?2) "
            "ON CONFLICT (id) DO UPDATE SET owner = ?2, transfer = ?2 WHERE transfer = 0",
            (event, transfer),
        )
        self._db.execute(
            f"INSERT INTO events SELECT (SELECT coalesce(max(id) + 1, -?1 * {_RANGE}) FROM events "
            f"WHERE id {_OF_BATCH}), ?2, ?2, ?3, ?4, state, reason, remaining, '', NULL FROM events WHERE id = ?1",
            (event, transfer, rule, location),
        )

    def row_of(self, event: int, transfer: int, location: str | None = None) -> int | None:
        """Returns the row of a transfer's file at a location, or else its first row, or None if it has none."""
        select = f"SELECT min(id) FROM events WHERE id {_OF_BATCH} AND transfer = ?2"
        (row,) = self._db.execute(
            f"{select} AND location = coalesce(?3, location)", (event, transfer, location)
        ).fetchone()
        return self.row_of(event, transfer) if row is None and location else row

    def close(self, event: int, index: int) -> None:
        """Notes the Raft index that is the cause in the records of the batch as a whole."""
        self._db.execute("UPDATE events SET closed_idx = ? WHERE id = ?", (index, event))

    def describe(self, event: int, location: str, detail: str) -> None:
        """Stores the Closing from the record of a closed batch."""
        files, index, time_ms = map(int, re.findall(r"\d+", detail.replace(",", "")))
        self._db.execute("INSERT OR REPLACE INTO closings VALUES (?,?,?,?,?)", (event, location, files, index, time_ms))

    def closing(self, event: int) -> Closing | None:
        """Returns what `describe` has stored."""
        row = self._db.execute("SELECT * FROM closings WHERE event = ?", (event,)).fetchone()
        return Closing(*row[1:]) if row else None

    def is_whole(self, event: int, cause: int) -> bool:
        """Returns whether a record with this cause concerns all files of the batch."""
        row = self._db.execute("SELECT closed_idx FROM events WHERE id = ?", (event,)).fetchone()
        return row is None or row[0] in (None, cause)
