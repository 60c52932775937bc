"""Finds what a connection has received, for its report and receipts. These functions block.

Its partner gets those documents, so they have no senders, rules, local paths or errors. They also omit what went to
a removed connection of the same name.
"""

from __future__ import annotations

import sqlite3
from typing import Any

from raftmft.core.outcome import Code
from raftmft.features.transfers import search
from raftmft.features.transfers.model import TransferQuery
from raftmft.features.transfers.reports.periods import ReportPeriod
from raftmft.node.runtime.errors import Rejected

MAX_FILES = 100_000
_REMOVED_AT = "coalesce((SELECT idx FROM removed_connections WHERE name = ?1), 0)"


def last_push(db: sqlite3.Connection, transfer_id: str, connection: str) -> tuple[int, str] | None:
    """Returns the Raft index and the remote path of a transfer's last push to a connection."""
    row: tuple[int, str] | None = db.execute(
        f"SELECT idx, path FROM pushes WHERE +connection = ?1 AND transfer = ?2 AND idx > {_REMOVED_AT} "
        "ORDER BY no DESC LIMIT 1",
        (connection, search.key_of(db, transfer_id)),
    ).fetchone()
    return row


def files_of(db: sqlite3.Connection, connection: str, period: ReportPeriod) -> list[dict[str, Any]]:
    """Returns the pushes of a period, and then its uploads that are still undelivered. Raises Rejected."""
    rows = db.execute(
        "SELECT time, path, 'pushed' FROM pushes WHERE connection = ?1 AND time >= ?2 AND time < ?3 AND "
        f"idx > {_REMOVED_AT} GROUP BY no ORDER BY no LIMIT {MAX_FILES + 1}",
        (connection, period.since_ms, period.until_ms),
    ).fetchall()
    (removed_at,) = db.execute(f"SELECT {_REMOVED_AT}", (connection,)).fetchone()
    query = TransferQuery(
        connection=connection, undelivered=True, since=period.since_ms, until=period.until_ms, limit=MAX_FILES + 1
    )
    undelivered = reversed(search.page(db, query).transfers)
    rows += [(one.time_ms, one.name, "undelivered") for one in undelivered if one.raft_index > removed_at]
    if len(rows) > MAX_FILES:
        raise Rejected(Code.LIMIT, f"this report would list over {MAX_FILES:,} files; choose a shorter period")
    return [{"time": period.local(time_ms), "file": name, "state": state} for time_ms, name, state in rows]
