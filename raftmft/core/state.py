"""What all components share while an entry is applied: the open database and the replicated clock.

The clock consists of the entry's Raft index and time, the head of the audit chain, and some counters. It is kept in
memory during a batch, and `save` writes it once, in the batch's transaction. Nothing here reads a real clock: the time
comes from the entries.
"""

from __future__ import annotations

import hashlib
import sqlite3
import struct
from collections.abc import Callable, Sequence
from typing import Any

from raftmft.core.command import Command
from raftmft.core.outcome import Code, Rejection
from raftmft.core.row_cache import RowCache

_COUNTS = struct.Struct(">QQQQ")
_IDS_AT_ONCE = 500
MAX_LEAD_MS = 300_000
"""If the state's time is further ahead of an entry's timestamp, the clocks have been set back."""
EARLIEST_MS = 1_577_836_800_000
"""The start of 2020. A clock that shows an earlier time is certainly wrong."""

Mark = tuple[int, int, int, bytes, int]


class Refuse(Exception):
    """Raised by a handler: the entry becomes a Rejection, and whatever the handler wrote is rolled back.

    `cleanup` is called after the rollback, and its changes are kept unless it raises Refuse itself.
    """

    def __init__(self, code: Code, text: str) -> None:
        super().__init__(text)
        self.rejection = Rejection(code, text)
        self.cleanup: Callable[[], None] | None = None


class State:
    """The database, and the clock of the entry that is being applied.

    `index` is the entry's Raft index, and `stamp_ms` is the leader's timestamp on it, which may be earlier than that of
    the previous entry. `now_ms`, the *state's time*, is the latest timestamp so far and never decreases.
    `access_ms`, the *access time*, equals it unless the clocks have been set back (machine/access_time.py).
    """

    __slots__ = (
        "access_ms",
        "applied",
        "audit_count",
        "audit_head",
        "audit_rows",
        "cache",
        "chain",
        "db",
        "index",
        "nested",
        "next_sweep_ms",
        "next_uid",
        "now_ms",
        "stamp_ms",
    )
    applied: int
    now_ms: int
    access_ms: int
    next_sweep_ms: int
    next_uid: int
    audit_count: int
    audit_head: bytes
    chain: bytes

    def __init__(self, db: sqlite3.Connection) -> None:
        self.nested: list[tuple[int, Command, dict[str, Any]]] = []
        """See Machine.nested. No outcome depends on it."""
        self.reopen(db)

    def reopen(self, db: sqlite3.Connection) -> None:
        """Switches to another database. References to this State stay valid, but references to the old `db` do not."""
        self.db = db
        self.cache = RowCache(db)
        (
            self.applied,
            self.now_ms,
            self.next_sweep_ms,
            self.next_uid,
            self.audit_count,
            self.audit_head,
            self.chain,
        ) = db.execute(
            "SELECT applied, time_ms, next_sweep_ms, next_uid, audit_count, audit_head, chain FROM clock"
        ).fetchone()
        self.index = self.applied
        self.stamp_ms = 0
        self.access_ms = self.now_ms
        self.audit_rows: list[tuple[Any, ...]] = []
        """The audit records of this batch, which `save` inserts."""

    @property
    def now_s(self) -> int:
        """The state's time in whole seconds, as used by SFTP."""
        return self.now_ms // 1000

    def for_ids(self, statement: str, ids: Sequence[int], *values: Any) -> list[Any]:
        """Runs a statement whose last parameters are "IN ({ids})" on batches of ids, and returns all rows.

        Inside a savepoint, running one statement for each of thousands of ids would take several times as long.
        """
        rows: list[Any] = []
        for at in range(0, len(ids), _IDS_AT_ONCE):
            batch = ids[at : at + _IDS_AT_ONCE]
            rows += self.db.execute(statement.format(ids=",".join("?" * len(batch))), (*values, *batch))
        return rows

    def note_nested(self, command: Command, value: dict[str, Any]) -> None:
        """Records that the current entry has applied another command, with this value, as a part of its own."""
        self.nested.append((self.index, command, value))

    def mark(self) -> Mark:
        """Returns the values that `rewind` needs to undo the in-memory effects of one entry."""
        return self.next_sweep_ms, self.next_uid, self.audit_count, self.audit_head, len(self.audit_rows)

    def rewind(self, mark: Mark) -> None:
        """Undoes all in-memory changes since `mark`. The caller rolls back its savepoint."""
        self.next_sweep_ms, self.next_uid, self.audit_count, self.audit_head, rows = mark
        del self.audit_rows[rows:]
        self.cache.forget()

    def extend_chain(self, encoded: bytes) -> None:
        """Adds the entry's encoded outcome and the resulting clock values to the rolling digest."""
        counts = _COUNTS.pack(self.index, self.now_ms, self.next_uid, self.audit_count)
        self.chain = hashlib.sha256(b"".join((self.chain, counts, self.audit_head, encoded))).digest()

    def restart_chain(self) -> None:
        """Makes the rolling digest independent of all earlier outcomes."""
        self.chain = bytes(len(self.chain))

    def save_audit(self) -> None:
        """Writes the batch's audit records so far. Call it only between entries, or a rollback would lose them."""
        if self.audit_rows:
            self.db.executemany("INSERT INTO audit VALUES (?,?,?,?,?,?,?,?,?,?,?,?,?,?)", self.audit_rows)
            self.audit_rows.clear()

    def save(self) -> None:
        """Writes the clock and the batch's audit records. Called once, at the end of the batch's transaction."""
        self.save_audit()
        self.db.execute(
            "UPDATE clock SET applied=?, time_ms=?, next_sweep_ms=?, next_uid=?, audit_count=?, audit_head=?, chain=?",
            (self.index, self.now_ms, self.next_sweep_ms, self.next_uid, self.audit_count, self.audit_head, self.chain),
        )
