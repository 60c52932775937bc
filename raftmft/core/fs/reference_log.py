"""The log of references to content that were added and removed, from which each node derives its reference counts.

Triggers (tables.py) write it, so no command can forget to. It keeps the newest REFERENCE_LOG_ROWS rows, and from
feature level 14 only about REFERENCE_LOG_BYTES of chunk ids.

`chain` is a running checksum, by which a reader recognizes that the log continues the one that it has read. `apply`
never reads the log and members do not compare it, because SQLite does not define the order in which one statement
visits its rows.

A new row is on a page that has no checksum yet, and one wrong bit would make a count too low. Each row therefore has
an `echo` of its values in another encoding, which the reader compares.

A reader begins with a *scan* of the tables, one page per read transaction. Before each page it reads the log to its
end, and takes only the changes to rows that the scan has passed. The sum of what it has received therefore always
equals the references in the scanned part of the state, at the log row that it has reached.

REPLACE deletes a row without running its triggers, so it must not be used on these tables.
"""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Iterator
from typing import Any, NamedTuple

from raftmft.core.as2.tables import AS2_CONTENTS
from raftmft.core.fs.tables import LOGGED_AT_13
from raftmft.core.layout import echo_of
from raftmft.core.rules.tables import EVENT_FILES
from raftmft.errors import RaftmftError

LOGGED = (*LOGGED_AT_13, EVENT_FILES, AS2_CONTENTS)
PAGE = 1024
_BEFORE_ALL = -(1 << 63)
_AFTER_ALL = (1 << 63) - 1
_IS_INTACT = f"echo IS {echo_of('delta, position, source, key, owner, size, depth', 'ids')}"

Change = tuple[int, int, int, int, int, int, int, str]
"""+1 or -1, the owner, the position, the inode or 0, and the manifest's size, depth, number of ids and hex ids."""


class LogGap(RaftmftError):
    """The log does not continue at the reader's cursor, so the reader must start again."""


class ReferenceLogDamaged(LogGap):
    """A row of the log does not match its echo."""


class Cursor(NamedTuple):
    """The last log row that a reader has seen, and the table and key that its scan has reached."""

    seq: int
    chain: int
    source: int = 0
    key: int = _BEFORE_ALL

    @property
    def is_scanning(self) -> bool:
        """Whether the scan has tables left."""
        return self.source < len(LOGGED)


def head(db: sqlite3.Connection) -> Cursor:
    """Returns the cursor of a reader that begins now."""
    return Cursor(*db.execute("SELECT seq, chain FROM reference_log ORDER BY seq DESC LIMIT 1").fetchone())


def bytes_after(db: sqlite3.Connection, cursor: Cursor) -> int:
    """Returns about how much of REFERENCE_LOG_BYTES the rows after the cursor take. It needs feature level 14."""
    return int(
        db.execute(
            "SELECT coalesce(max(total) - min(total), 0) FROM reference_log_sizes WHERE seq >= ?", (cursor.seq,)
        ).fetchone()[0]
    )


def read(db: sqlite3.Connection, cursor: Cursor, until: int) -> tuple[list[Change], Cursor]:
    """Returns the next page of changes and the cursor after it. Once the scan is complete, it stops at row `until`.

    Call it in a read transaction. Raises LogGap.
    """
    if db.execute("SELECT chain FROM reference_log WHERE seq = ?", (cursor.seq,)).fetchone() != (cursor.chain,):
        raise LogGap("they are too far behind the state, or belong to another state")
    last = min(head(db).seq if cursor.is_scanning else until, cursor.seq + PAGE)
    if last <= cursor.seq:
        return _scan(db, cursor) if cursor.is_scanning else ([], cursor)
    rows, intact, _, chain = db.execute(
        f"SELECT count(*), sum({_IS_INTACT}), max(seq), chain FROM reference_log WHERE seq > ? AND seq <= ?",
        (cursor.seq, last),
    ).fetchone()
    if rows != last - cursor.seq:
        raise LogGap("the state's log of references is incomplete")
    if intact != rows:
        raise ReferenceLogDamaged("the state's log of references is damaged; check this host's disk and memory")
    changes = _changes(
        db,
        "delta, owner, position, key * (source = 0), size, depth",
        "reference_log WHERE seq > ? AND seq <= ? AND (source, key) <= (?, ?)",
        cursor.seq,
        last,
        cursor.source,
        cursor.key,
    )
    return changes, cursor._replace(seq=last, chain=chain)


def all_changes(reader: sqlite3.Connection) -> Iterator[list[Change]]:
    """Yields pages that add up to all references at the time of the last one. No transaction is open between pages.

    Raises LogGap if the caller is too slow.
    """
    cursor = head(reader)
    while cursor.is_scanning:
        with reader:
            reader.execute("BEGIN")
            page, cursor = read(reader, cursor, 0)
            if cursor.is_scanning:  # a busy state always has new log rows, which would keep the scan from advancing
                more, cursor = read(reader, cursor, 0)
                page += more
        yield page


def _scan(db: sqlite3.Connection, cursor: Cursor) -> tuple[list[Change], Cursor]:
    table, key, owner, position, _, condition, depth = (part.replace("@", "t") for part in LOGGED[cursor.source])
    if not db.execute("SELECT 1 FROM sqlite_master WHERE name = ?", (table,)).fetchone():  # it is of a later level
        return [], Cursor(cursor.seq, cursor.chain, cursor.source + 1)
    last = db.execute(
        f"SELECT {key} FROM {table} WHERE {key} > ? ORDER BY {key} LIMIT 1 OFFSET ?", (cursor.key, PAGE - 1)
    ).fetchone()
    changes = _changes(
        db,
        f"1, {owner}, {position}, {key} * ({cursor.source} = 0), size, {depth}",
        f"{table} t WHERE {key} > ? AND {key} <= ? AND +({condition})",
        cursor.key,
        last[0] if last else _AFTER_ALL,
    )
    return changes, cursor._replace(key=last[0]) if last else Cursor(cursor.seq, cursor.chain, cursor.source + 1)


def _changes(db: sqlite3.Connection, columns: str, rows: str, *parameters: int) -> Any:
    """Fetches a page as one value, because a thread must reacquire the interpreter lock for each row."""
    return json.loads(
        db.execute(
            f"SELECT json_group_array(json_array({columns}, length(ids) / 32, hex(ids))) FROM {rows}", parameters
        ).fetchone()[0]
    )
