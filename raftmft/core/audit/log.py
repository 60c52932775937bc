"""The audit log: every acknowledged change, login and open, once, in the order of the Raft log, chained by hashes.

The hash of a record is SHA-256 over the previous record's hash (32 zero bytes before the first) and the record as a
JSON array of FIELDS in order, without spaces, non-ASCII escaped. So anyone can check an export line by line with no
more than a JSON library. Paths are text as names.text_of gives it. Times are milliseconds since the epoch.
Records are written in `apply` only, so that all members hold the same chain.
That array is the record's *line*. Old records leave the state for packs (audit/packs.py).
"""

from __future__ import annotations

import hashlib
import json
import sqlite3
from bisect import bisect_left
from collections.abc import Callable, Container, Iterator, Sequence
from typing import Any, NamedTuple

from raftmft.core.audit.merkle import root_of
from raftmft.core.audit.packs import Pack, PackUnreadable, ReadChunk, listed, may_hold, unpack
from raftmft.core.audit.query import END, AuditQuery, Record
from raftmft.core.state import State
from raftmft.errors import RaftmftError
from raftmft.text.display import clipped

FIELDS = ("index", "time", "kind", "user", "path", "target", "member", "address", "session", "size", "digest",
          "outcome")
KINDS = ("login", "login_refused", "logout", "open", "read_end", "publish", "partial", "rename", "remove", "mkdir",
         "rmdir", "setstat", "symlink", "link", "copy", "session_expired", "session_killed", "inspect", "retention",
         "admin")
GENESIS = bytes(32)
MAX_QUERY_RECORDS = 10_000
SEARCH_ENTRIES = 200_000
"""Raft entries whose records one step of a search looks at."""
_COLUMNS = "idx, time, kind, user, path, target, member, address, session, size, digest, outcome"
_canonical = json.JSONEncoder(ensure_ascii=True, separators=(",", ":"), check_circular=False).encode


class ChainBroken(RaftmftError):
    """The record at `index` is not the one that was written."""

    def __init__(self, index: int) -> None:
        super().__init__(f"the audit record at index {index} does not fit those before it; see raftmft audit verify")
        self.index = index


def _no_chunks(_: bytes) -> bytes:
    raise RaftmftError("they are packed")


class AuditLog:
    """The log's read side, over any connection to the state. Long reads, and all that may need packs, belong in a
    thread and in one transaction (node/audit/reading.py). They raise PackUnreadable.
    """

    def __init__(self, db: sqlite3.Connection, read: ReadChunk = _no_chunks) -> None:
        self._db, self._read = db, read

    @property
    def head(self) -> str:
        """The hash (hex) of the last record; 64 zeros when there is none."""
        (head,) = self._db.execute("SELECT audit_head FROM clock").fetchone()
        return bytes(head).hex()

    @property
    def count(self) -> int:
        """How many records there are."""
        (count,) = self._db.execute("SELECT audit_count FROM clock").fetchone()
        return int(count)

    @property
    def last_index(self) -> int:
        """That of the last record; 0 when there is none."""
        (last,) = self._db.execute("SELECT max(idx) FROM audit").fetchone()
        return int(last or max((pack.last for pack in self.packs()), default=0))

    def packs(self, where: str = "1", *values: int, limit: int = -1) -> list[Pack]:
        """Those that fit a condition in SQL, oldest first."""
        return listed(self._db, where, *values, limit=limit)

    def packed(self) -> tuple[int, bytes]:
        """How many records are in packs, and the hash of the last of them."""
        newest = listed(self._db, limit=1, backward=True)
        return (newest[0].start + newest[0].records, newest[0].head) if newest else (0, GENESIS)

    def lines_of(self, pack: Pack) -> list[tuple[bytes, bytes]]:
        """(line, hash) of its records."""
        return unpack(pack, self._read)

    def unpacked_lines(self, after_index: int = 0) -> Iterator[tuple[bytes, bytes]]:
        """(line, hash) of the records that are still in the state, each checked. ChainBroken."""
        row = self._db.execute(
            "SELECT hash FROM audit WHERE idx <= ? ORDER BY idx DESC, n DESC LIMIT 1", (after_index,)).fetchone()
        packed, previous = self.packed() if row is None else (0, row[0])
        last, expected = after_index, 0
        for *record, stored, n in self._db.execute(
                f"SELECT {_COLUMNS}, hash, n FROM audit WHERE idx > ? ORDER BY idx, n", (after_index,)):
            if record[0] != last:
                expected = n if packed and last == after_index else 0  # a pack may end within an index
            line = line_of(record)
            previous = hashlib.sha256(previous + line).digest()
            if stored != previous or n != expected:
                raise ChainBroken(record[0])
            yield line, previous
            last, expected = record[0], expected + 1
        if previous.hex() != self.head:
            raise ChainBroken(last + 1)

    def records(self, wanted: AuditQuery, *, backward: bool = False) -> Iterator[Record]:
        """All that fit, oldest first unless `backward`: FIELDS and "hash" (hex). A pack is read when it is reached."""
        if not backward:
            yield from self._from_packs(wanted, backward)
        (where, values), order = wanted.sql(), "idx DESC, n DESC" if backward else "idx, n"
        for row in self._db.execute(f"SELECT {_COLUMNS}, hash FROM audit WHERE {where} ORDER BY {order}", values):
            yield _record(row, row[-1])
        if backward:
            yield from self._from_packs(wanted, backward)

    def page(self, wanted: AuditQuery, limit: int, *, newest: bool = False) -> tuple[list[Record], bool]:
        """As `query`; and whether more records fit, or may."""
        found, more = self._take(wanted, min(limit, MAX_QUERY_RECORDS), backward=newest, whole=not newest)
        return found[::-1] if newest else found, more

    def query(self, *, user: str | None = None, kind: str | None = None, path: str | None = None,
              after_index: int = 0, since_ms: int | None = None, until_ms: int | None = None,
              limit: int = 1000, newest: bool = False) -> list[dict[str, Any]]:
        """Records that fit every filter given, oldest first: FIELDS and "hash" (hex).

        `path` fits a record's path or target, with or without the leading slash; since <= time < until. At most
        `limit` records, and then the rest of the last one's index, so that `after_index` = the last index continues
        without loss. With `newest` they are the last `limit` that fit, still oldest first.
        """
        wanted = AuditQuery(user, kind, rooted(path), after=after_index, since=since_ms or 0,
                        until=END if until_ms is None else until_ms)
        return self.page(wanted, limit, newest=newest)[0]

    def search(self, *, user: str | None = None, kind: str | None = None, contains: str | None = None,
               since: int = 0, until: int = END, before: int = END,
               limit: int = 100) -> tuple[list[dict[str, Any]], int | None]:
        """One step of bounded cost, from the index `before` back in time: the records that fit, newest first, and the
        `before` of the next step, None after the last. As in `query`, no index is split between two answers.
        """
        low, high = self._first_at(since)[0], min(before, self._first_at(until)[1])
        start = max(low, high - SEARCH_ENTRIES)
        wanted = AuditQuery(user, kind, contains=contains, after=start - 1, before=high, since=since, until=until)
        found, more = self._take(wanted, limit, backward=True, whole=True)
        return found, found[-1]["index"] if more else start if start > low else None

    def verify(self, after_index: int = 0, absent: Container[Pack] = ()) -> int | None:
        """None if the chain holds from the first record after `after_index` to the head, else the index of the first
        record that does not fit (one past the last record if records are missing at the end).

        The record at `after_index` itself is believed, and so are the packs that are `absent`. About 5 us a record.
        """
        start, previous = 0, GENESIS
        for pack in self.packs():
            if (pack.start, pack.previous) != (start, previous):
                return pack.first
            if pack.last > after_index and pack not in absent and root_of(self.lines_of(pack)) != pack.root:
                return pack.first
            start, previous = start + pack.records, pack.head
        try:
            for _ in self.unpacked_lines(after_index):
                pass
        except ChainBroken as broken:
            return broken.index
        return None

    def _take(self, wanted: AuditQuery, limit: int, *, backward: bool, whole: bool) -> tuple[list[Record], bool]:
        """`limit` records, and if `whole` the rest of the last one's index; whether more follow."""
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
        for pack in listed(self._db, "last > ? AND first < ? AND last_ms >= ? AND first_ms < ?", wanted.after,
                           wanted.before, wanted.since, wanted.until, backward=backward):
            if may_hold(self._db, pack, wanted.keys()):
                lines = wanted.sift(self.lines_of(pack))
                yield from filter(wanted.fits, (_record(json.loads(line.decode()), chained)
                                                for line, chained in (reversed(lines) if backward else lines)))

    def _first_at(self, time_ms: int) -> tuple[int, int]:
        """Bounds for the least index from which on no record is older. Times never fall along the log."""
        def time_from(index: int) -> int:
            row = self._db.execute("SELECT time FROM audit WHERE idx >= ? ORDER BY idx LIMIT 1", (index,)).fetchone()
            return -1 if row is None else int(row[0])

        if within := self.packs("last_ms >= ?", time_ms, limit=1):
            return within[0].first, within[0].last
        behind = max((pack.last + 1 for pack in listed(self._db, limit=1, backward=True)), default=0)
        first = bisect_left(range(self.last_index + 1), time_ms, behind, key=time_from)
        return first, first


class Subject(NamedTuple):
    """What the listener is told beyond a record's fields. `file` is the inode, if it still has the recorded content.
    `sequence` is the Raft index at which the client acted, if that was earlier.
    """

    file: int = 0
    sequence: int = 0


class AuditWriter:
    """Appends records to the chain while an entry is applied."""

    def __init__(self, state: State) -> None:
        self._state = state
        self.listener: Callable[[tuple[Any, ...], Subject | None], None] = lambda fields, subject: None

    def record(self, kind: str, *, user: str | None = None, path: str | None = None, target: str | None = None,
               member: str | None = None, address: str | None = None, session: int | None = None,
               size: int | None = None, digest: str | None = None, outcome: str = "ok",
               subject: Subject | None = None) -> None:
        """One record of the entry being applied. It stands only if the entry does."""
        state = self._state
        rows = state.audit_rows
        n = rows[-1][1] + 1 if rows and rows[-1][0] == state.index else 0
        fields = (state.index, state.now_ms, kind, user, path, target, member, address, session, size, digest or None,
                  outcome)
        digest_now = state.audit_head = chain(state.audit_head, fields)
        state.audit_count += 1
        rows.append((state.index, n, *fields[1:], digest_now))
        self.listener(fields, subject)

    def admin(self, what: str, *, actor: str = "", member: str | None = None) -> None:
        """An administrator's change (or the cluster's own, without an actor)."""
        self.record("admin", user=clipped(actor) or None, target=what, member=member)


def _record(fields: Sequence[Any], chained: bytes) -> Record:
    return dict(zip(FIELDS, fields, strict=False), hash=chained.hex())


def rooted(path: str | None) -> str | None:
    """A path that somebody asks for, as records have it."""
    return None if path is None else "/" + path.strip("/")


def line_of(record: Sequence[Any]) -> bytes:
    """What is hashed of a record (FIELDS in order)."""
    return _canonical(record).encode()


def chain(previous: bytes, record: tuple[Any, ...]) -> bytes:
    """The hash of `record` (FIELDS in order) after a record whose hash is `previous`."""
    return hashlib.sha256(previous + line_of(record)).digest()
