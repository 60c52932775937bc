"""The summary that takes the place of the removed beginning of the audit log (DESIGN.md)."""

from __future__ import annotations

import json
import re
import sqlite3
from collections.abc import Sequence
from typing import NamedTuple

from raftmft.core.audit.formats import iso
from raftmft.core.audit.merkle import MerkleTree
from raftmft.core.audit.query import Record

SETTING = "audit_removed"
OVERTAKEN = "retention has removed audit records during the export; export them again"
KIND = "retention"
_HASH_BYTES = 32
_STATEMENT = re.compile(r"removed audit records 1 to (\d{1,18}), through index (\d{1,18}) and time (\d{1,14})")


class Removed(NamedTuple):
    """The first `records` records are removed. The last of them had the Raft index `last` and the time `last_ms`.

    `hashes` has that record's hash and then the peaks of the Merkle tree, in hex. `at` is the Raft index of the record
    of the removal. `carried` has the targets of removed `admin` records that are needed to interpret later ones.
    """

    records: int = 0
    last: int = 0
    last_ms: int = 0
    hashes: str = bytes(_HASH_BYTES).hex()
    at: int = 0
    carried: Sequence[str] = ()

    @property
    def head(self) -> bytes:
        """The hash that the first remaining record follows."""
        return bytes.fromhex(self.hashes)[:_HASH_BYTES]

    @property
    def statement(self) -> str:
        """The target of the removal's record. It is part of the hash chain, so it must not change."""
        return f"removed audit records 1 to {self.records}, through index {self.last} and time {self.last_ms}"

    @property
    def notice(self) -> str:
        """Explains why an answer has nothing older."""
        return f"retention has removed the history up to {iso(self.last_ms)} (index {self.last})"

    def shown(self) -> dict[str, int | str]:
        """Returns the summary as the API and the commands show it."""
        return {"records": self.records, "index": self.last, "time": iso(self.last_ms), "notice": self.notice}

    def affects(self, after: int = 0, since_ms: int = 0) -> bool:
        """Returns whether any record after a Raft index and from a time on was removed."""
        return self.records > 0 and after < self.last and since_ms <= self.last_ms

    def tree(self) -> MerkleTree:
        """Returns the Merkle tree of the removed records, to which the remaining ones can be added."""
        tree = MerkleTree()
        hashes = bytes.fromhex(self.hashes)
        sizes = [1 << bit for bit in reversed(range(self.records.bit_length())) if self.records >> bit & 1]
        for number, leaves in enumerate(sizes, 1):
            tree.add_subtree(leaves, hashes[number * _HASH_BYTES :][:_HASH_BYTES])
        return tree


def summary_in(db: sqlite3.Connection) -> Removed:
    """Returns the summary in a state. It has 0 records if nothing was ever removed."""
    row = db.execute("SELECT value FROM settings WHERE key = ?", (SETTING,)).fetchone()
    return Removed() if row is None else Removed(*json.loads(row[0]))


def stated_by(record: Record) -> Removed | None:
    """Returns the summary in the record of a removal, without `carried`. Returns None for any other record."""
    if record["kind"] != KIND or record["path"] is not None or not isinstance(record["digest"], str):
        return None
    if (match := _STATEMENT.fullmatch(str(record["target"]))) is None:
        return None
    records, last, last_ms = map(int, match.groups())
    if not re.fullmatch(f"[0-9a-f]{{{2 * _HASH_BYTES * (1 + records.bit_count())}}}", record["digest"]):
        return None
    return Removed(records, last, last_ms, record["digest"], record["index"])


def too_old(removed: Removed, records: int) -> str:
    """Returns the error message for a checkpoint that ends among the removed records."""
    return (
        f"{removed.notice}, including all {records} records of this checkpoint; use a later checkpoint, or an "
        "export from before the removal"
    )
