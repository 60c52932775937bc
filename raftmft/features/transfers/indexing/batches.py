"""Remembers which transfers are in which batch, in the table `events`.

Each file has a row with a negative ID, in a range that the batch's event determines, so its `delivery` is derived and
pruned like any other. Once the batch is closed, the row of the event itself says which records concern all its files.
"""

from __future__ import annotations

import re
import sqlite3
from typing import NamedTuple

from raftmft.features.transfers.indexing.values import DONE, SUPERSEDED

_RANGE = 1 << 24
_OF_BATCH = f"BETWEEN -?1 * {_RANGE} AND -?1 * {_RANGE} + {_RANGE - 1}"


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

    def add(self, event: int, transfer: int, index: int) -> None:
        """Adds a file of this transfer, which has joined at a Raft index."""
        self._db.execute(
            "INSERT OR REPLACE INTO reports (idx, location, no) VALUES (?, 'batch', ?)",
            (index, transfer if self.caused_by(index) in (None, transfer) else 0),
        )
        self._db.execute(
            f"INSERT OR IGNORE INTO events SELECT coalesce(max(id) + 1, -?1 * {_RANGE}), ?2, ?2, '' "
            f"FROM events WHERE id {_OF_BATCH}",
            (event, transfer),
        )

    def remove(self, event: int, transfer: int) -> None:
        """Removes a file of this transfer."""
        self._db.execute(
            f"DELETE FROM events WHERE id = (SELECT id FROM events WHERE +id {_OF_BATCH} AND transfer = ?2)",
            (event, transfer),
        )

    def close(self, event: int, index: int) -> None:
        """Notes the Raft index that is the cause in the records of the batch as a whole."""
        for transfer in self.of(event, 1):
            self._db.execute("INSERT OR REPLACE INTO events VALUES (?1,?2,?2,?3)", (event, transfer, f"batch {index}"))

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
        row = self._db.execute("SELECT state FROM events WHERE id = ?", (event,)).fetchone()
        return row is None or row[0] == f"batch {cause}"

    def set_state(self, event: int, state: str) -> list[int]:
        """Sets the state of all files, and returns their transfers if it has changed."""
        if self._db.execute(f"SELECT state FROM events WHERE id {_OF_BATCH} LIMIT 1", (event,)).fetchone() == (state,):
            return []
        self._db.execute(f"UPDATE events SET state = ?2 WHERE id {_OF_BATCH}", (event, state))
        if state == DONE:
            self._db.execute(
                f"UPDATE events SET state = ?2 WHERE id {_OF_BATCH} AND EXISTS (SELECT 1 FROM steps WHERE "
                "owner = events.owner AND event = ?1 AND what = 'action skipped')",
                (event, SUPERSEDED),
            )
        return self.of(event)
