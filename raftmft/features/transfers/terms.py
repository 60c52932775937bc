"""Tells a search of the audit log which packs cannot contain a user or a text, so that it need not read them.

The log is divided into *segments* of as many records as the largest pack has, so each pack lies within one segment. For
each segment, the index stores its distinct users, and the distinct *terms* of its paths, targets and addresses: their
parts between slashes and colons. Digests and ports are not stored, so a text that could be in one excludes no pack.
"""

from __future__ import annotations

import re
import sqlite3
from collections.abc import Sequence
from zlib import crc32

from raftmft.core.audit.packs import MAX_RECORDS, Pack
from raftmft.core.audit.query import AuditQuery
from raftmft.core.sqlite_errors import log_sql_error
from raftmft.features.transfers.database import FAILURES, Unusable, position_of, start_of
from raftmft.features.transfers.indexing.writer import NumberedRecord

_USER = "\x01"
_HEX = re.compile("[0-9a-f]*")
_PORT = re.compile(r":\d+$", re.MULTILINE)


def add(db: sqlite3.Connection, records: Sequence[NumberedRecord]) -> None:
    """Stores the terms of consecutive records."""
    while records:
        segment, offset = divmod(records[0].no - 1, MAX_RECORDS)
        part = records[: MAX_RECORDS - offset]
        records = records[MAX_RECORDS - offset :]
        hosts = _PORT.sub("", "\n".join({record.address or "" for record in part}))
        odd_digests = {record.digest for record in part if record.digest and not _HEX.fullmatch(record.digest)}
        texts = {hosts, *(record.path for record in part), *(record.target or "" for record in part), *odd_digests}
        terms = {*_split("\n".join(texts)), *(f"{_USER}{record.user}" for record in part)}
        if offset and (earlier := _stored(db, segment)) is not None:
            terms.update(earlier.decode().split("\n"))
        text = "\n".join(["", *sorted(terms), ""]).encode()
        db.execute("INSERT OR REPLACE INTO terms VALUES (?,?,?)", (segment, crc32(text, segment), text))


def first_whole_segment(start: int) -> int:
    """Returns the first segment that has none of the log's first `start` records."""
    return -(-start // MAX_RECORDS)


class PackFilter:
    """Decides whether a pack may have records that match a query. The index must be that of the pack's log."""

    def __init__(self, db: sqlite3.Connection) -> None:
        self._db = db
        self._indexed = position_of(db).records
        self._first = first_whole_segment(start_of(db).records)
        self._gaps = {start // MAX_RECORDS for (start,) in db.execute("SELECT start FROM gaps")}

    def may_match(self, pack: Pack, wanted: AuditQuery) -> bool:
        """Returns False only if no record of the pack matches."""
        segment = pack.start // MAX_RECORDS
        required = _required(wanted)
        if not required or pack.start + pack.records > self._indexed or segment in self._gaps or segment < self._first:
            return True
        try:
            terms = _stored(self._db, segment)
        except FAILURES as error:
            log_sql_error(error, "the transfer index")
            return True
        return terms is None or all(text.encode("utf-8", "replace") in terms for text in required)


def _stored(db: sqlite3.Connection, segment: int) -> bytes | None:
    """Returns the terms of a segment. They have a checksum, because damage must never hide an audit record."""
    row = db.execute("SELECT crc, text FROM terms WHERE segment = ?", (segment,)).fetchone()
    if row is not None and row[0] != crc32(row[1], segment):
        raise Unusable("its search terms are damaged")
    return None if row is None else bytes(row[1])


def _required(wanted: AuditQuery) -> list[str]:
    """Returns texts that the terms of every matching record contain."""
    required = [] if wanted.user is None or "\n" in wanted.user else [f"\n{_USER}{wanted.user}\n"]
    if wanted.path is not None:
        required += [f"\n{term}\n" for term in _split(wanted.path) if term]
    if wanted.contains and not _HEX.fullmatch(wanted.contains.lower()):
        required += [term for term in _split(_PORT.sub("", wanted.contains)) if term]
    return required


def _split(text: str) -> list[str]:
    """Like the audit log's search, this ignores only the case of ASCII letters."""
    return text.encode("utf-8", "replace").lower().decode().replace("/", "\n").replace(":", "\n").split("\n")
