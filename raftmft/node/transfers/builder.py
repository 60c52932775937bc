"""Reads the audit records that the index does not have yet, and commits them in batches. All of this blocks."""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from typing import Any

from raftmft.core.audit.log import AuditLog
from raftmft.core.audit.packs import MAX_RECORDS, Pack, PackUnreadable, ReadChunk
from raftmft.core.machine.database import open_reader
from raftmft.core.sqlite_errors import read_failure
from raftmft.node.transfers import blocks, terms
from raftmft.node.transfers.database import Position, Unusable, boot_id, position_of
from raftmft.node.transfers.indexing.indexer import Indexer
from raftmft.node.transfers.indexing.writer import Record
from raftmft.text.display import counted

OTHER_LOG = "it was derived from another audit log"
Fields = Sequence[Any]


class Builder:
    """Brings the index `db` up to date with the audit log in the state at `state_path`. `read` returns a pack's chunk.

    Its methods raise Unusable if the index does not match the log, sqlite3.Error if the index cannot be written, and
    RaftmftError if the state cannot be read.
    """

    def __init__(self, db: sqlite3.Connection, state_path: str | Path, read: ReadChunk) -> None:
        self._db, self._state_path, self._read = db, str(state_path), read

    def check(self) -> Position:
        """Checks that the index was derived from this log, and returns its position."""
        self._db.execute("BEGIN")
        try:
            position = position_of(self._db)
            if position.records:
                self._next(position)
            return position
        finally:
            self._db.execute("ROLLBACK")

    def add_batch(self, least_records: int) -> tuple[Position, bool]:
        """Indexes at least this many records, or all that are left, in one transaction.

        Returns the new position, and whether it is the end of the log.
        """
        db = self._db
        db.execute("BEGIN IMMEDIATE")
        try:
            began = position = position_of(db)
            indexer, total = Indexer(db), -1
            while position.records != total and position.records < began.records + least_records:
                records, position, total = self._next(position)
                indexer.add(records)
                terms.add(db, records)
            if position != began:
                blocks.update(db, position.records, indexer.save())
                db.execute("UPDATE position SET count = ?, idx = ?, head = ?, boot = ?", (*position, boot_id()))
            db.execute("COMMIT")
        finally:
            if db.in_transaction:
                db.execute("ROLLBACK")
        return position, position.records == total

    def _next(self, position: Position) -> tuple[list[Record], Position, int]:
        """Returns the records that follow a position, the position after them, and the number of records in the log."""
        try:
            with closing(open_reader(self._state_path)) as state:
                state.execute("BEGIN")
                audit = AuditLog(state, self._read)
                total = audit.count
                packs = audit.packs("start + records > ?", position.records, limit=1)
                rows = [] if packs else _unpacked(audit, position)
        except sqlite3.Error as error:
            if isinstance(error, Unusable):
                raise
            raise read_failure(error, "the audit log") from None
        if packs:
            pack = packs[0]
            try:
                rows = _packed(audit, pack, position)
            except PackUnreadable:
                self._db.execute("INSERT OR REPLACE INTO gaps VALUES (?,?,?,?)", (
                    pack.start, pack.first, pack.last, pack.start + pack.records - position.records))
                return [], Position(pack.start + pack.records, pack.last, pack.head), total
        records = [Record(row[0], row[1], row[2], row[3] or "", row[4] or "", row[5], row[6], row[7], row[8], row[9],
                          row[10], row[11], no, chained)
                   for no, (row, chained) in enumerate(rows, position.records + 1)]
        if records:
            position = Position(records[-1].no, records[-1].idx, records[-1].hash)
        if position.records > total or (not records and position.records != total):
            raise Unusable(OTHER_LOG)
        return records, position, total


def warnings_of(db: sqlite3.Connection) -> list[str]:
    """Returns a sentence for each kind of record that the index has had to leave out."""
    warnings = []
    records, first, last = db.execute("SELECT sum(records), min(first), max(last) FROM gaps").fetchone()
    if records:
        warnings.append(f"transfers may be missing, because {counted(records, 'audit record')} between index {first} "
                        f"and {last} cannot be read; see raftmft file list --damaged")
    entries, first = db.execute("SELECT count(*), min(idx) FROM skipped").fetchone()
    if entries:
        warnings.append(f"transfers may be missing, because audit records of {counted(entries, 'entry', 'entries')} "
                        f"cannot be interpreted; see raftmft audit query --after {first - 1}")
    return warnings


def _packed(audit: AuditLog, pack: Pack, position: Position) -> list[tuple[Fields, bytes]]:
    done = position.records - pack.start
    if not done and pack.previous != position.head:
        raise Unusable(OTHER_LOG)
    lines = audit.lines_of(pack)
    if done and lines[done - 1][1] != position.head:
        raise Unusable(OTHER_LOG)
    fields = json.loads(b"[%b]" % b",".join([line for line, _ in lines[done:]]))
    return list(zip(fields, [chained for _, chained in lines[done:]], strict=True))


def _unpacked(audit: AuditLog, position: Position) -> list[tuple[Fields, bytes]]:
    rows = audit.rows_after(position.raft_index, position.head, MAX_RECORDS)
    if rows is None:
        raise Unusable(OTHER_LOG)
    return [(row, row[-1]) for row in rows]
