"""Keeps the misses for reports, because the state has only the recent ones of existing expectations."""

from __future__ import annotations

import re
import sqlite3
from datetime import datetime

from raftmft.features.transfers.indexing.writer import NumberedRecord

_MISSED = re.compile(r"missed: .* \(miss (\d+), deadline (\S+), names (.*)\)", re.DOTALL)
_CLOSED = re.compile(r"(resolved): .* \(miss (\d+)\)|(dismissed): miss (\d+), .*", re.DOTALL)


def miss_recorded(db: sqlite3.Connection, record: NumberedRecord) -> None:
    """Handles `expectation`. A miss from before feature level 16 has no row, because its record lacks the ID."""
    if match := _MISSED.fullmatch(record.outcome):
        number, deadline, names = match.groups()
        deadline_ms = round(1000 * datetime.fromisoformat(deadline).timestamp())
        db.execute(
            "INSERT OR REPLACE INTO misses VALUES (?,?,?,?,?,?,'open',0)",
            (int(number), record.idx, record.user or "", deadline_ms, record.path or "", names),
        )
    elif match := _CLOSED.fullmatch(record.outcome):
        state, number = filter(None, match.groups())
        db.execute("UPDATE misses SET state = ?, resolved_ms = ? WHERE id = ?", (state, record.time, int(number)))
