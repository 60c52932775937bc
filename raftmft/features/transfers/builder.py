"""Reads the audit records that the index does not have yet, and commits them in batches. All of this blocks."""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from raftmft.core.audit.kinds import FEATURE_LEVEL
from raftmft.core.audit.log import AuditLog
from raftmft.core.audit.packs import MAX_RECORDS, Pack, PackUnreadable, ReadChunk, listed
from raftmft.core.machine.database import open_reader
from raftmft.core.options import TEMPORARY_KEY
from raftmft.core.settings import ClusterSettings
from raftmft.core.sqlite_errors import read_failure
from raftmft.core.state import State
from raftmft.errors import RaftmftError
from raftmft.features.transfers import blocks, derived, sums, terms
from raftmft.features.transfers.database import IndexPosition, Start, Unusable, boot_id, position_of, start_of
from raftmft.features.transfers.indexing.indexer import Indexer
from raftmft.features.transfers.indexing.writer import NumberedRecord
from raftmft.store.reserve import INDEX_FLOORS, free_and_floor
from raftmft.text.display import counted

OTHER_LOG = "it was derived from another audit log"
OVERTAKEN = "retention has removed all of its records"
NO_SPACE = "this node's disk is full"
MIN_SAVING = 4
"""An index of the newest records is built only if the log has this many times as many."""
Fields = Sequence[Any]


class Builder:
    """Brings the index `db` up to date with the audit log in the state at `state_path`. `read` returns a pack's chunk.

    Its methods raise Unusable if the index does not match the log, sqlite3.Error if the index cannot be written, and
    RaftmftError if the state cannot be read or the disk has too little space.
    """

    def __init__(self, db: sqlite3.Connection, state_path: str | Path, read: ReadChunk) -> None:
        self._db = db
        self._state_path = str(state_path)
        self._read = read

    def set_start(self, newest: int) -> Start:
        """Makes an empty index begin about `newest` records before the end of the log, and any other after the removed
        records. Returns the start.
        """
        db = self._db
        position = position_of(db)
        start = start_of(db)
        with self._state() as state:
            audit = AuditLog(state)
            removed = audit.removed
            wanted, head, settings = Start(*removed[:3]), removed.head, removed.carried
            if not position.records and audit.count - removed.records >= MIN_SAVING * newest:
                for pack in listed(state, "start + records <= ?", audit.count - newest, limit=1, backward=True):
                    wanted, head = Start(pack.start + pack.records, pack.last, pack.last_ms), pack.head
                    settings = _current_settings(state)
        if wanted.records <= start.records:
            return start
        if 0 < position.records < wanted.records:
            raise Unusable(OVERTAKEN)
        with db:
            db.execute("BEGIN IMMEDIATE")
            db.execute("UPDATE start SET count = ?, idx = ?, time = ?", wanted)
            db.execute("DELETE FROM gaps WHERE start < ?", (wanted.records,))
            db.execute("DELETE FROM skipped WHERE idx <= ?", (wanted.raft_index,))
            if not position.records:
                db.execute("UPDATE position SET count = ?, idx = ?, head = ?", (*wanted[:2], head))
                db.execute("UPDATE pruning SET count = ?", (wanted.records,))
                indexer = Indexer(db)
                indexer.assume(settings)
                indexer.save()
        return wanted

    def check(self) -> IndexPosition:
        """Checks that the index was derived from this log, and returns its position."""
        self._db.execute("BEGIN")
        try:
            position = position_of(self._db)
            if position.records:
                self._next(position)
            return position
        finally:
            self._db.execute("ROLLBACK")

    def add_batch(self, least_records: int) -> tuple[IndexPosition, bool]:
        """Indexes at least this many records, or all that are left, in one transaction.

        Returns the new position, and whether it is the end of the log.
        """
        db = self._db
        db.execute("BEGIN IMMEDIATE")
        try:
            began = position = position_of(db)
            indexer, total, began_bytes = Indexer(db), -1, self._size_bytes()
            while position.records != total and position.records < began.records + least_records:
                self._check_space(began_bytes)
                records, position, total = self._next(position)
                indexer.add(records)
                terms.add(db, records)
            if position != began:
                changed = indexer.save()
                blocks.update(db, began.records, position.records, changed)
                sums.update(db, began.records, position.records, changed)
                derived.add(db, indexer.arrivals, blocks.BLOCK_RECORDS)
                db.execute("UPDATE position SET count = ?, idx = ?, head = ?, boot = ?", (*position, boot_id()))
                self._check_space(began_bytes)
            db.execute("COMMIT")
        finally:
            if db.in_transaction:
                db.execute("ROLLBACK")
        return position, position.records == total

    def _size_bytes(self) -> int:
        return int(
            self._db.execute("SELECT page_count * page_size FROM pragma_page_count, pragma_page_size").fetchone()[0]
        )

    def _check_space(self, began_bytes: int) -> None:
        """Keeps the index, which can wait, from taking the space that logins and deletions need."""
        free, floor = free_and_floor(Path(self._state_path).parent)
        needed = 2 * (self._size_bytes() - began_bytes)  # new pages are written to the WAL, and then to the file
        if free - needed < INDEX_FLOORS * floor:
            raise RaftmftError(NO_SPACE)

    @contextmanager
    def _state(self) -> Iterator[sqlite3.Connection]:
        try:
            with closing(open_reader(self._state_path)) as state:
                state.execute("BEGIN")
                yield state
        except Unusable:
            raise
        except sqlite3.Error as error:
            raise read_failure(error, "the audit log") from None

    def _next(self, position: IndexPosition) -> tuple[list[NumberedRecord], IndexPosition, int]:
        """Returns the records that follow a position, the position after them, and the number of records in the log."""
        with self._state() as state:
            audit = AuditLog(state, self._read)
            total = audit.count
            if position.records < audit.removed.records:
                raise Unusable(OVERTAKEN)
            packs = audit.packs("version >= ? AND start + records > ?", position.raft_index, position.records, limit=1)
            if packs and packs[0].start > position.records:
                raise Unusable(OTHER_LOG)
            rows = [] if packs else _unpacked(audit, position)
        if packs:
            pack = packs[0]
            try:
                rows = _packed(audit, pack, position)
            except PackUnreadable:
                self._db.execute(
                    "INSERT OR REPLACE INTO gaps VALUES (?,?,?,?)",
                    (pack.start, pack.first, pack.last, pack.start + pack.records - position.records),
                )
                return [], IndexPosition(pack.start + pack.records, pack.last, pack.head), total
        records = [
            NumberedRecord(
                row[0],
                row[1],
                row[2],
                row[3] or "",
                row[4] or "",
                row[5],
                row[6],
                row[7],
                row[8],
                row[9],
                row[10],
                row[11],
                no,
                chained,
            )
            for no, (row, chained) in enumerate(rows, position.records + 1)
        ]
        if records:
            position = IndexPosition(records[-1].no, records[-1].idx, records[-1].hash)
        if position.records > total or (not records and position.records != total):
            raise Unusable(OTHER_LOG)
        return records, position, total


def warnings_of(db: sqlite3.Connection) -> list[str]:
    """Returns a sentence for each kind of record that the index has had to leave out."""
    warnings = []
    records, first, last = db.execute("SELECT sum(records), min(first), max(last) FROM gaps").fetchone()
    if records:
        warnings.append(
            f"transfers may be missing, because {counted(records, 'audit record')} between index {first} "
            f"and {last} cannot be read; see raftmft file list --damaged"
        )
    entries, first = db.execute("SELECT count(*), min(idx) FROM skipped").fetchone()
    if entries:
        warnings.append(
            f"transfers may be missing, because audit records of {counted(entries, 'entry', 'entries')} "
            f"cannot be interpreted; see raftmft audit query --after {first - 1}"
        )
    return warnings


def _current_settings(state: sqlite3.Connection) -> list[str]:
    """Returns the settings for `Indexer.assume`. They may be newer than the start, which the last pass corrects."""
    settings = ClusterSettings(State(state))
    names = settings.get(f"config.{TEMPORARY_KEY}", "")
    return [f"{FEATURE_LEVEL}{settings.level}", *[f"config set {TEMPORARY_KEY}={names}"] * bool(names)]


def _packed(audit: AuditLog, pack: Pack, position: IndexPosition) -> list[tuple[Fields, bytes]]:
    done = position.records - pack.start
    if not done and pack.previous != position.head:
        raise Unusable(OTHER_LOG)
    lines = audit.lines_of(pack)
    if done and lines[done - 1][1] != position.head:
        raise Unusable(OTHER_LOG)
    fields = json.loads(b"[%b]" % b",".join([line for line, _ in lines[done:]]))
    return list(zip(fields, [chained for _, chained in lines[done:]], strict=True))


def _unpacked(audit: AuditLog, position: IndexPosition) -> list[tuple[Fields, bytes]]:
    rows = audit.rows_after(position.raft_index, position.head, MAX_RECORDS)
    if rows is None:
        raise Unusable(OTHER_LOG)
    return [(row, row[-1]) for row in rows]
