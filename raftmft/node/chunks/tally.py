"""Adds up the state's references to chunks in a SQLite file, as checksums over ranges of chunk ids (node/DESIGN.md).

A reference passes through up to three tables, in bounded transactions that each save the progress:

    unexpanded   references to index chunks, whose listed chunks have not been counted yet
    staged       changes to the counts, grouped by *part*, so that a build writes to one region of the file at a time
    sums         for each part (8 bits of the key) and each *bucket* (16 bits), the sum of count times weight

The sums are linear. They are updated from the changes and never from stored rows, so a later update cannot hide damage.
Rows are passed to SQLite as JSON, because a thread must reacquire the interpreter lock for each statement.
"""

from __future__ import annotations

import json
import operator
import sqlite3
import struct
import zlib
from array import array
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import astuple, dataclass
from typing import Any, NamedTuple

from blake3 import blake3

from raftmft.core.fs import reference_log
from raftmft.core.fs.reference_log import Change, Cursor, LogGap
from raftmft.core.machine.database import open_reader
from raftmft.core.manifest import IN_PIECES, Manifest
from raftmft.core.sqlite_errors import InvalidContent, read_failure
from raftmft.node.host.clock import now_ms

APPLICATION_ID = 0x724D4643  # "rMFC"
FORMAT_VERSION = 1
STEP_KEYS = 1 << 14
"""A transaction ends once it has staged this many changes."""
STEP_PAGES = 32
"""A transaction stages at most this many pages of the log of references."""
STEP_INDEXES = 256
"""A transaction expands at most this many references to index chunks."""
STAGED_AT_ONCE = 256
FOLD_ROWS = 2048
"""A transaction folds whole parts until it has this many changes, each of which may be on a page of its own."""
MAX_PART_ROWS = 1 << 16
"""A transaction folds at most this many changes of its last part."""
CACHE_KIB = 4096
WAL_BYTES = 1 << 20
PART = 56
"""The number of low bits by which the keys in one part differ."""
BUCKET = 48
"""The number of low bits by which the keys in one bucket differ."""
PARTS = range(-128, 128)
FAN_OUT = 256
"""The number of parts, and of the buckets in each part."""
_MAX_INT64 = (1 << 63) - 1
_MODULUS = (1 << 24) - 3
FOUR_VALUES = ", ".join(f"json_extract(value, '$[{at}]')" for at in range(4))
"""The SQL for the first four elements of the JSON array `value`."""
WEIGHT = f"((key & {_MAX_INT64}) % {_MODULUS} + 1)"
"""The SQL for the weight of `key`. `_weight` and `_stage` must compute the same."""


def keys_in(ids: bytes) -> list[int]:
    """Returns the first 64 bits of each id, signed as in SQLite. Chunks with the same key share a count."""
    return [key for (key,) in struct.iter_unpack(">q24x", ids)]


def _without_replaced_checkpoints(changes: Sequence[Change]) -> list[Change]:
    """Omits the checkpoints in pieces that are both added and removed. Each repeats most ids of the previous one."""
    kept = dict(enumerate(changes))
    added = dict[tuple[int, int, str], int]()
    for number, (delta, owner, _, _, size, depth, _, ids) in enumerate(changes):
        if depth == IN_PIECES and delta > 0:
            added[owner, size, ids] = number
        elif depth == IN_PIECES and (owner, size, ids) in added:
            del kept[added.pop((owner, size, ids))], kept[number]
    return list(kept.values())


def _weight(chunk_id: bytes) -> int:
    return (keys_in(chunk_id)[0] & _MAX_INT64) % _MODULUS + 1


@dataclass(slots=True)
class TallyProgress:
    """The root of the checksums, which is saved with a CRC in every transaction."""

    cursor: Cursor
    created_ms: int
    total: int = 0
    """The sum of the weights of all references that were staged."""
    unexpanded: int = 0
    """The sum of the weights of the references in the table `unexpanded`."""
    staged: int = 0
    """The number of changes that were ever staged."""
    commits: int = 0
    """Makes each transaction change a page. SQLite would not sync otherwise."""
    is_built: bool = False
    walked: str | None = ""
    """The id, in hex, up to which all local copies have been examined, or None once that walk is complete."""


class Unexpanded(NamedTuple):
    """The net change of an owner's references to an index chunk. `is_known` means that the file has its content."""

    id: bytes
    owner: int
    delta: int
    position: int
    is_known: bool


class Tally:
    """The file. All methods block, and only one thread at a time may call them.

    They raise sqlite3.Error, including InvalidContent if a checksum does not match. The object must then be closed.
    """

    SCHEMA: tuple[str, ...] = (
        "CREATE TABLE progress (one INTEGER PRIMARY KEY, value BLOB, crc)",
        "CREATE TABLE unexpanded (id BLOB, owner, delta, position, PRIMARY KEY (id, owner)) WITHOUT ROWID",
        "CREATE TABLE index_chunks (id BLOB PRIMARY KEY, count, content BLOB)",
        "CREATE TABLE staged (part, number, key, delta, owner, position, PRIMARY KEY (part, number)) WITHOUT ROWID",
        "CREATE TABLE sums (bits, prefix, total, PRIMARY KEY (bits, prefix)) WITHOUT ROWID",
    )

    def __init__(self, path: str, head: Cursor) -> None:
        """Opens the file, or creates one that begins at `head`. Raises LogGap for a file of another version."""
        self.is_settled = False
        """Whether all changes up to the cursor are known to be in the sums."""
        self._db = db = sqlite3.connect(path, isolation_level=None, check_same_thread=False)
        try:
            for pragma in (
                "locking_mode=EXCLUSIVE",
                "journal_mode=WAL",
                "synchronous=NORMAL",
                "temp_store=MEMORY",
                f"cache_size=-{CACHE_KIB}",
                f"journal_size_limit={WAL_BYTES}",
            ):
                db.execute(f"PRAGMA {pragma}")
            if self._value("SELECT count(*) FROM sqlite_master"):
                self.progress = self._load()
                return
            self.progress = TallyProgress(head, now_ms())
            with self._transaction():
                for statement in (
                    *self.SCHEMA,
                    f"PRAGMA application_id={APPLICATION_ID}",
                    f"PRAGMA user_version={FORMAT_VERSION}",
                ):
                    db.execute(statement)
        except BaseException:
            db.close()
            raise

    def close(self) -> None:
        """Closes the file, and rolls back an unfinished transaction."""
        self._db.close()

    def require_before(self, head: Cursor) -> None:
        """Raises LogGap if the file has counted rows that a log which ends at `head` does not have. Does not block."""
        cursor = self.progress.cursor
        if cursor.seq >= head.seq and (cursor.seq, cursor.chain) != (head.seq, head.chain):
            raise LogGap("they belong to another state")

    def follow(self, state_path: str, until: int) -> None:
        """Stages the next changes of the state, up to log row `until`. Also raises LogGap and RaftmftError."""
        changes = list[Change]()
        cursor = self.progress.cursor
        keys = 0
        try:
            with closing(open_reader(state_path)) as reader:
                reader.execute("BEGIN")
                for _ in range(STEP_PAGES):
                    page, cursor = reference_log.read(reader, cursor, until)
                    changes += page
                    keys += sum([count for *_, count, _ in page])
                    if keys >= STEP_KEYS or (not cursor.is_scanning and cursor.seq >= until):
                        break
        except sqlite3.Error as error:
            raise read_failure(error, "the state") from None
        with self._transaction():
            self.progress.cursor = cursor
            self.is_settled = False
            for start in range(0, len(changes), STAGED_AT_ONCE):
                self._stage_changes(changes[start : start + STAGED_AT_ONCE])

    def unexpanded(self) -> list[Unexpanded]:
        """Returns the next index chunks to expand. An owner that gains a chunk precedes one that loses it."""
        rows = self._db.execute(
            "SELECT *, id IN (SELECT id FROM index_chunks) FROM unexpanded ORDER BY id, delta DESC LIMIT ?",
            (STEP_INDEXES,),
        )
        return list(map(Unexpanded._make, rows))

    def expand(self, rows: Sequence[Unexpanded], contents: Mapping[bytes, bytes]) -> None:
        """Stages the chunks that the first of these index chunks list. `contents` has those that are not known.

        The file keeps each content while it is referenced, because all members may delete the chunk after that.
        """
        db = self._db
        limit = self.progress.staged + STEP_KEYS
        with self._transaction():
            for index_id, owner, delta, position, _ in rows:
                known = db.execute("SELECT count, content FROM index_chunks WHERE id = ?", (index_id,)).fetchone()
                count, content = known or (0, contents.get(index_id, b""))
                if count + delta < 0 or blake3(content).digest() != index_id:
                    raise InvalidContent("the copy of an index chunk is missing or wrong")
                db.execute(
                    "INSERT INTO index_chunks VALUES (?1, ?2, ?3) ON CONFLICT (id) DO UPDATE SET count = ?2",
                    (index_id, count + delta, content),
                )
                db.execute("DELETE FROM index_chunks WHERE id = ? AND count = 0", (index_id,))
                self._add_unexpanded(index_id, owner, -delta, position)
                self._stage([(key, delta, owner, position) for key in dict.fromkeys(keys_in(content))])
                if delta < 0:
                    self._released(content)
                if self.progress.staged >= limit:
                    break

    def fold(self) -> bool:
        """Adds the next staged changes to the sums. Returns whether the file is *settled*, with none left."""
        part = self._value("SELECT part FROM staged ORDER BY part LIMIT 1 OFFSET ?", FOLD_ROWS)
        last = self._value(
            "SELECT number FROM staged WHERE part = ? ORDER BY number LIMIT 1 OFFSET ?", part, MAX_PART_ROWS
        )
        is_last_step = part is None
        end = (_MAX_INT64 if part is None else part, _MAX_INT64 if last is None else last)
        with self._transaction():
            self._fold(end)
            self._db.execute("DELETE FROM staged WHERE (part, number) <= (?, ?)", end)
            if is_last_step:
                self.progress.is_built = True
        self.is_settled = is_last_step
        return self.is_settled

    def bucket_sums(self) -> array[int]:
        """Returns the sums of all buckets, indexed by their signed numbers."""
        sums = array("q", [0]) * (len(PARTS) * FAN_OUT)
        for part in PARTS:
            for bucket, total in self._sums(BUCKET, part * FAN_OUT).items():
                sums[bucket] = total
        return sums

    def differences(self, sums: Sequence[int]) -> int:
        """Returns the number of buckets that differ from another file's `bucket_sums`."""
        return sum(map(operator.ne, sums, self.bucket_sums(), strict=False))

    def _sums(self, bits: int, first: int) -> dict[int, int]:
        """Returns the FAN_OUT sums from the prefix `first` on, at the level PART or BUCKET."""
        rows = self._json(
            "SELECT json_group_array(json_array(prefix, total)) FROM sums WHERE bits = ? AND prefix BETWEEN ? AND ?",
            bits,
            first,
            first + FAN_OUT - 1,
        )
        return dict(rows)

    def _fold(self, end: tuple[int, int]) -> None:
        for bits in (PART, BUCKET):
            self._db.execute(
                f"INSERT INTO sums SELECT ?1, key >> ?1, sum(delta * {WEIGHT}) FROM staged "
                "WHERE (part, number) <= (?2, ?3) GROUP BY 2 "
                "ON CONFLICT (bits, prefix) DO UPDATE SET total = total + excluded.total",
                (bits, *end),
            )

    def _released(self, ids: bytes) -> None:
        """Called in the transaction in which these chunks lose a reference."""

    def _stage_changes(self, changes: Sequence[Change]) -> None:
        self._released(bytes.fromhex("".join([ids for delta, *_, ids in changes if delta < 0])))
        changes = _without_replaced_checkpoints(changes)
        keys = keys_in(bytes.fromhex("".join([ids for *_, ids in changes])))
        origins = [(delta, owner, position) for delta, owner, position, *_, count, _ in changes for _ in range(count)]
        self._stage([(key, *origin) for key, origin in zip(keys, origins, strict=True)])
        for delta, owner, position, _, size, depth, _, ids in changes:
            if depth:
                for index_id in Manifest(size, depth, bytes.fromhex(ids)).index_ids():
                    self._add_unexpanded(index_id, owner, delta, position)

    def _stage(self, rows: Sequence[tuple[int, int, int, int]]) -> None:
        """Stages rows of key, delta, owner and position."""
        self._db.execute(
            f"INSERT INTO staged SELECT json_extract(value, '$[0]') >> {PART}, key + ?, {FOUR_VALUES} "
            "FROM json_each(?)",
            (self.progress.staged, json.dumps(rows)),
        )
        self.is_settled = False
        self.progress.staged += len(rows)
        # The weight is computed inline, to save a call for each chunk.
        self.progress.total += sum([delta * ((key & _MAX_INT64) % _MODULUS + 1) for key, delta, _, _ in rows])

    def _add_unexpanded(self, index_id: bytes, owner: int, delta: int, position: int) -> None:
        self._db.execute(
            "INSERT INTO unexpanded VALUES (?1, ?2, ?3, ?4) ON CONFLICT (id, owner) "
            "DO UPDATE SET delta = delta + ?3, position = max(position, ?4)",
            (index_id, owner, delta, position),
        )
        self._db.execute("DELETE FROM unexpanded WHERE id = ? AND owner = ? AND delta = 0", (index_id, owner))
        self.progress.unexpanded += delta * _weight(index_id)

    def _load(self) -> TallyProgress:
        application_id = self._value("PRAGMA application_id")
        version = self._value("PRAGMA user_version")
        if application_id != APPLICATION_ID or version != FORMAT_VERSION:
            raise LogGap("another version wrote them")
        value, crc = self._db.execute("SELECT value, crc FROM progress").fetchone() or (None, None)
        if not isinstance(value, bytes) or zlib.crc32(value) != crc:
            raise InvalidContent("its root does not match its CRC")
        cursor, *rest = json.loads(value)
        return TallyProgress(Cursor(*cursor), *rest)

    @contextmanager
    def _transaction(self) -> Iterator[None]:
        """Commits the progress together with the block's changes. After an error, `close` rolls both back."""
        self._db.execute("BEGIN")
        yield
        self.progress.commits += 1
        value = json.dumps(astuple(self.progress)).encode()
        self._db.execute("INSERT OR REPLACE INTO progress VALUES (1, ?, ?)", (value, zlib.crc32(value)))
        self._db.execute("COMMIT")

    def _json(self, query: str, *parameters: object) -> Any:
        return json.loads(self._value(query, *parameters))

    def _value(self, query: str, *parameters: object) -> Any:
        row = self._db.execute(query, parameters).fetchone()
        return None if row is None else row[0]
