"""The audit log, a hash chain that records every acknowledged change, login and open exactly once, in Raft log order.

A record's *line* is the JSON array of its FIELDS, in order, without spaces and with non-ASCII characters escaped. Its
hash is the SHA-256 of the previous record's hash (32 zero bytes for the first record) followed by its line. An export
can therefore be verified line by line with only a JSON library and SHA-256. Paths are formatted by `names.text_of`, and
times are milliseconds since the Unix epoch.

Records are written only while an entry is applied, so all members have the same chain. Old records are moved out of the
state and into packs (packs.py), and retention may remove the oldest packs (DESIGN.md).
"""

from __future__ import annotations

import hashlib
import json
import sqlite3
from bisect import bisect_left
from collections.abc import Callable, Container, Iterator, Sequence
from typing import Any, NamedTuple

from raftmft.core.audit.kinds import KINDS
from raftmft.core.audit.merkle import root_of
from raftmft.core.audit.packs import MAX_RECORDS, Pack, PackUnreadable, ReadChunk, listed, may_hold, unpack
from raftmft.core.audit.protocols import RecordProtocols
from raftmft.core.audit.query import END, AuditQuery, NamePeriod, Record
from raftmft.core.audit.removed import Removed, stated_by, summary_in
from raftmft.core.state import State
from raftmft.errors import RaftmftError
from raftmft.text.display import clipped

FIELDS = (
    "index",
    "time",
    "kind",
    "user",
    "path",
    "target",
    "member",
    "address",
    "session",
    "size",
    "digest",
    "outcome",
)
KIND_WORDS = {
    "upload": "publish",
    "download": "read_end",
    "partial-upload": "partial",
    "inspection": "inspect",
    "directory-created": "mkdir",
    "directory-removed": "rmdir",
    "attributes-changed": "setstat",
    "session-terminated": "session_killed",
    **{kind.replace("_", "-"): kind for kind in KINDS if "_" in kind and kind not in ("read_end", "session_killed")},
}
"""The words that the panel shows for kinds, with hyphens for spaces. Queries accept them too."""
KIND_CHOICES = tuple(dict.fromkeys((*KINDS, *KIND_WORDS, *(word.replace("-", " ") for word in KIND_WORDS))))
CSV_COLUMNS = (*FIELDS, "protocol")
GENESIS = bytes(32)
MAX_QUERY_RECORDS = 10_000
SEARCH_ENTRIES = 200_000
"""The number of Raft entries whose records one step of a search examines."""
_COLUMNS = "idx, time, kind, user, path, target, member, address, session, size, digest, outcome"
# The encoder of `json.dumps(separators=(",", ":"))`. Creating it for each record would take longer than encoding.
_canonical = json.encoder.c_make_encoder(  # type: ignore[attr-defined]
    None, json.JSONEncoder().default, json.encoder.encode_basestring_ascii, None, ":", ",", False, False, True
)


class ChainBroken(RaftmftError):
    """The record at `index` does not match the hash chain."""

    def __init__(self, index: int) -> None:
        super().__init__(f"the audit record at index {index} does not fit those before it; see raftmft audit verify")
        self.index = index


class PackRemoved(RaftmftError):
    """Retention has removed a pack between two transactions of a read, which must start again."""


def _no_chunks(_: bytes) -> bytes:
    raise RaftmftError("they are packed")


class AuditLog:
    """Reads the audit log through any connection to the state.

    Long reads, and any read that may need packs, should run in a thread and within one transaction
    (features/audit/reading.py). They raise PackUnreadable if a pack cannot be read.

    With `renews`, queries and `verify` begin a new transaction at each pack. They end in a state that may be newer than
    the one in which they began, and may raise PackRemoved.
    """

    def __init__(self, db: sqlite3.Connection, read: ReadChunk = _no_chunks, *, renews: bool = False) -> None:
        self._db = db
        self._read = read
        self._renews = renews
        self.protocols = RecordProtocols(db, read)
        self.may_match: Callable[[Pack, AuditQuery], bool] = lambda pack, wanted: True
        """Lets queries skip the packs that are known to have no matching record."""

    @property
    def head(self) -> str:
        """The hex hash of the last record, or 64 zeros if the log is empty."""
        (head,) = self._db.execute("SELECT audit_head FROM clock").fetchone()
        return bytes(head).hex()

    @property
    def count(self) -> int:
        """The total number of records, including packed and removed ones."""
        (count,) = self._db.execute("SELECT audit_count FROM clock").fetchone()
        return int(count)

    @property
    def last_index(self) -> int:
        """The Raft index of the last record, or 0 if the log is empty."""
        (last,) = self._db.execute("SELECT max(idx) FROM audit").fetchone()
        return int(last or max((pack.last for pack in listed(self._db, limit=1, backward=True)), default=0))

    @property
    def removed(self) -> Removed:
        """The summary of the records that retention has removed."""
        return summary_in(self._db)

    def packs(self, where: str = "1", *values: int, limit: int = -1) -> list[Pack]:
        """Returns the packs that match an SQL condition, oldest first."""
        return listed(self._db, where, *values, limit=limit)

    def packed(self) -> tuple[int, bytes]:
        """Returns the number of packed or removed records, and the hash of the last one."""
        for newest in listed(self._db, limit=1, backward=True):
            return newest.start + newest.records, newest.head
        removed = self.removed
        return removed.records, removed.head

    def count_unpacked(self, before: int, through_ms: int, most: int = MAX_RECORDS) -> int:
        """Counts those of the oldest `most` unpacked records that are before a Raft index and not after a time."""
        return int(
            self._db.execute(
                "SELECT count(*) FROM (SELECT time FROM audit WHERE idx < ? ORDER BY idx LIMIT ?) WHERE time <= ?",
                (before, most, through_ms),
            ).fetchone()[0]
        )

    def lines_of(self, pack: Pack) -> list[tuple[bytes, bytes]]:
        """Returns (line, hash) for each record in a pack."""
        return unpack(pack, self._read)

    def unpacked_lines(self, after_index: int = 0) -> Iterator[tuple[bytes, bytes]]:
        """Yields (line, hash) for each record that is still in the state. Raises ChainBroken if one does not verify."""
        row = self._db.execute(
            "SELECT hash FROM audit WHERE idx <= ? ORDER BY idx DESC, n DESC LIMIT 1", (after_index,)
        ).fetchone()
        packed, previous = self.packed() if row is None else (0, row[0])
        last = after_index
        expected = 0
        for *record, stored, n in self._db.execute(
            f"SELECT {_COLUMNS}, hash, n FROM audit WHERE idx > ? ORDER BY idx, n", (after_index,)
        ):
            if record[0] != last:
                expected = n if packed and last == after_index else 0  # a pack can end in the middle of an index
            line = line_of(record)
            previous = hashlib.sha256(previous + line).digest()
            if stored != previous or n != expected:
                raise ChainBroken(record[0])
            yield line, previous
            last = record[0]
            expected = expected + 1
        if previous.hex() != self.head:
            raise ChainBroken(last + 1)

    def rows_after(self, index: int, head: bytes, limit: int) -> list[tuple[Any, ...]] | None:
        """Returns the FIELDS and the hash of up to `limit` unpacked records that follow the record with this Raft index
        and hash. Returns None unless that record is unpacked or is the last packed one.
        """
        after = (
            (-1, -1)
            if head == self.packed()[1]
            else self._db.execute("SELECT idx, n FROM audit WHERE idx = ? AND hash = ?", (index, head)).fetchone()
        )
        return (
            None
            if after is None
            else self._db.execute(
                f"SELECT {_COLUMNS}, hash FROM audit WHERE (idx, n) > (?, ?) ORDER BY idx, n LIMIT ?", (*after, limit)
            ).fetchall()
        )

    def records(self, wanted: AuditQuery, *, backward: bool = False) -> Iterator[Record]:
        """Yields all matching records, oldest first unless `backward` is set. Each has FIELDS and a hex "hash".

        A pack is read only when the iteration reaches it.
        """
        if not backward:
            yield from self._from_packs(wanted, backward)
        where, values = wanted.sql()
        order = "idx DESC, n DESC" if backward else "idx, n"
        for row in self._db.execute(f"SELECT {_COLUMNS}, hash FROM audit WHERE {where} ORDER BY {order}", values):
            yield _record(row, row[-1])
        if backward:
            yield from self._from_packs(wanted, backward)

    def page(self, wanted: AuditQuery, limit: int, *, newest: bool = False) -> tuple[list[Record], bool]:
        """Returns a page of records like `query`, and whether there may be more matching records."""
        found, more = self._take(wanted, min(limit, MAX_QUERY_RECORDS), backward=newest, whole=not newest)
        return found[::-1] if newest else found, more

    def query(
        self,
        *,
        user: str | None = None,
        kind: str | None = None,
        path: str | None = None,
        after_index: int = 0,
        since_ms: int | None = None,
        until_ms: int | None = None,
        limit: int = 1000,
        newest: bool = False,
    ) -> list[dict[str, Any]]:
        """Returns the records that match all given filters, oldest first. Each has FIELDS and a hex "hash".

        `path` matches a record's path or target, and its leading slash is optional. The time range includes `since_ms`
        and excludes `until_ms`. The result has up to `limit` records, plus any further ones with the same index as the
        last, so passing that index as `after_index` continues without a gap. With `newest`, the result is the last
        `limit` matching records, still oldest first.
        """
        wanted = AuditQuery(
            user,
            kind,
            rooted(path),
            after=after_index,
            since=since_ms or 0,
            until=END if until_ms is None else until_ms,
        )
        return self.page(wanted, limit, newest=newest)[0]

    def search(
        self,
        *,
        user: str | None = None,
        kind: str | None = None,
        contains: str | None = None,
        since: int = 0,
        until: int = END,
        before: int = END,
        periods: tuple[NamePeriod, ...] = (),
        limit: int = 100,
    ) -> tuple[list[dict[str, Any]], int | None]:
        """Runs one step of a search, at a bounded cost, going backward from the index `before`.

        Returns the matching records, newest first, and the value of `before` for the next step, or None after the last
        step. As in `query`, the records of one index are never split across two results.
        """
        low = self._first_at(since)[0]
        high = min(before, self._first_at(until)[1])
        start = max(low, high - SEARCH_ENTRIES)
        wanted = AuditQuery(
            user, kind, contains=contains, after=start - 1, before=high, since=since, until=until, periods=periods
        )
        found, more = self._take(wanted, limit, backward=True, whole=True)
        return found, found[-1]["index"] if more else start if start > low else None

    def with_protocols(self, records: Sequence[Record]) -> list[Record]:
        """Returns the records with the further key "protocol", which is derived and not hashed (protocols.py)."""
        return [{**record, "protocol": self.protocols.of(record)} for record in records]

    def verify(self, after_index: int = 0, absent: Container[Pack] = ()) -> int | None:
        """Verifies the hash chain from the first record after `after_index` to the head.

        Returns None if the chain is intact. Otherwise, returns the index of the first record that does not match, or
        the last index plus one if records are missing at the end. The record at `after_index` and the packs in `absent`
        are trusted. Takes about 5 microseconds per record.
        """
        removed = self.removed
        if not self.is_removal_recorded(absent):
            return removed.last
        self._require_from(removed.records)
        start = removed.records
        previous = removed.head
        for pack in self._walk(0, "version > ?1"):
            if (pack.start, pack.previous) != (start, previous):
                return pack.first
            self._renew()
            if pack.last > after_index and pack not in absent and root_of(self.lines_of(pack)) != pack.root:
                return pack.first
            start = start + pack.records
            previous = pack.head
        try:
            for _ in self.unpacked_lines(after_index):
                pass
        except ChainBroken as broken:
            return broken.index
        return None

    def is_removal_recorded(self, absent: Container[Pack] = ()) -> bool:
        """Returns False if the beginning of the log is missing, and no record says that retention has removed it."""
        removed = self.removed._replace(carried=())
        if removed == Removed() or any(pack in absent for pack in self.packs("? BETWEEN first AND last", removed.at)):
            return True
        return removed in map(stated_by, self.records(AuditQuery(after=removed.at - 1, before=removed.at + 1)))

    def records_in(self, pack: Pack, wanted: AuditQuery, backward: bool = False) -> Iterator[Record]:
        """Yields the matching records of one pack."""
        if possible := [
            one
            for one in wanted.by_name(pack.first, pack.last)
            if may_hold(self._db, pack, one.keys()) and self.may_match(pack, one)
        ]:
            self._renew()
            lines = self.lines_of(pack)
            self._require_from(pack.start)
            self.protocols.learn(pack, lines)
            lines = (possible[0] if len(possible) == 1 else wanted).sift(lines)
            yield from filter(
                wanted.fits,
                (
                    _record(json.loads(line.decode()), chained)
                    for line, chained in (reversed(lines) if backward else lines)
                ),
            )

    def _take(self, wanted: AuditQuery, limit: int, *, backward: bool, whole: bool) -> tuple[list[Record], bool]:
        """Returns `limit` records and whether more follow. With `whole`, completes the last record's index."""
        found: list[Record] = []

        def is_beyond(index: int) -> bool:
            return len(found) >= limit and not (whole and found and found[-1]["index"] == index)

        try:
            for record in self.records(wanted, backward=backward):
                if is_beyond(record["index"]):
                    return found, True
                found.append(record)
        except PackUnreadable as lost:
            if not is_beyond(lost.pack.last if backward else lost.pack.first):
                raise
            return found, True
        return found, False

    def _from_packs(self, wanted: AuditQuery, backward: bool) -> Iterator[Record]:
        # A pack is newer than its records, so its key lets a query for recent ones skip the rows of older packs.
        for pack in self._walk(
            wanted.after,
            "version > ?1 AND last > ?2 AND first < ?3 AND last_ms >= ?4 AND first_ms < ?5",
            wanted.after,
            wanted.before,
            wanted.since,
            wanted.until,
            backward=backward,
        ):
            yield from self.records_in(pack, wanted, backward)

    def _walk(self, version: int, where: str, *values: int, backward: bool = False) -> Iterator[Pack]:
        """Yields the packs that match `where`, in which ?1 is the version after which the walk continues.

        A forward walk ends in a transaction that has no further pack, so that the unpacked records follow it.
        """
        while packs := listed(self._db, where, version, *values, backward=backward):
            listed_records = self.packed()[0]
            for pack in packs:
                self._renew()
                self._require_from(pack.start)
                yield pack
            if backward or not self._renews:
                return
            self._require_from(listed_records)
            version = packs[-1].version

    def _renew(self) -> None:
        """Ends the transaction. The next one holds nothing until its first query."""
        if self._renews:
            self._db.rollback()
            self._db.execute("BEGIN")

    def _require_from(self, record: int) -> None:
        if self._renews and self.removed.records > record:
            raise PackRemoved("retention has removed audit records while they were read; try again")

    def _first_at(self, time_ms: int) -> tuple[int, int]:
        """Returns lower and upper bounds for the first index at or after `time_ms`. Record times never decrease."""

        def time_from(index: int) -> int:
            row = self._db.execute("SELECT time FROM audit WHERE idx >= ? ORDER BY idx LIMIT 1", (index,)).fetchone()
            return -1 if row is None else int(row[0])

        if within := self.packs("last_ms >= ?", time_ms, limit=1):
            return within[0].first, within[0].last
        behind = max((pack.last + 1 for pack in listed(self._db, limit=1, backward=True)), default=self.removed.last)
        first = bisect_left(range(self.last_index + 1), time_ms, behind, key=time_from)
        return first, first


class Subject(NamedTuple):
    """Information that the listener receives in addition to a record's fields.

    `file` is the inode, if it still has the recorded content. `sequence` is the Raft index at which the client acted,
    if that was before this entry.
    """

    file: int = 0
    sequence: int = 0


class AuditWriter:
    """Appends records to the chain while an entry is applied."""

    def __init__(self, state: State) -> None:
        self._state = state
        self.listener: Callable[[tuple[Any, ...], Subject | None], None] = lambda fields, subject: None

    def record(
        self,
        kind: str,
        *,
        user: str | None = None,
        path: str | None = None,
        target: str | None = None,
        member: str | None = None,
        address: str | None = None,
        session: int | None = None,
        size: int | None = None,
        digest: str | None = None,
        outcome: str = "ok",
        subject: Subject | None = None,
    ) -> None:
        """Appends a record for the current entry. The record is discarded if the entry is rolled back."""
        state = self._state
        rows = state.audit_rows
        n = rows[-1][1] + 1 if rows and rows[-1][0] == state.index else 0
        fields = (
            state.index,
            state.now_ms,
            kind,
            user,
            path,
            target,
            member,
            address,
            session,
            size,
            digest or None,
            outcome,
        )
        digest_now = state.audit_head = chain(state.audit_head, fields)
        state.audit_count += 1
        rows.append((state.index, n, *fields[1:], digest_now))
        self.listener(fields, subject)

    def admin(self, what: str, *, actor: str = "", member: str | None = None) -> None:
        """Records a change by an administrator or, if there is no `actor`, by the cluster itself."""
        self.record("admin", user=clipped(actor) or None, target=what, member=member)


def _record(fields: Sequence[Any], chained: bytes) -> Record:
    return dict(zip(FIELDS, fields, strict=False), hash=chained.hex())


def stored_kind(word: str | None) -> str | None:
    """Returns the kind that one of KIND_CHOICES stands for."""
    return word and KIND_WORDS.get(word.replace(" ", "-"), word)


def rooted(path: str | None) -> str | None:
    """Normalizes a path from a query to the form used in records: a leading slash and no trailing one."""
    return None if path is None else "/" + path.strip("/")


def line_of(record: Sequence[Any]) -> bytes:
    """Returns the bytes that are hashed for a record, given its FIELDS in order."""
    return "".join(_canonical(record, 0)).encode()


def chain(previous: bytes, record: tuple[Any, ...]) -> bytes:
    """Returns the hash of `record` (its FIELDS in order), given the hash of the previous record."""
    return hashlib.sha256(previous + line_of(record)).digest()
