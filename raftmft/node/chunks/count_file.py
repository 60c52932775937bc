"""`references.db`: the reference count of each chunk, and this member's deletion queue.

A missing row alone never shows that a chunk is unreferenced. The scan that fails to find it must also add up to the sum
of its bucket, the buckets to the sum of their part, and the parts to the root (tally.py).

The queue only suggests chunks, so damage to it can at worst leave garbage until the next audit. An entry is *spared*
if a pass has found its chunk in use. Spared entries are retried in rotation, so that they cannot delay the others.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import NamedTuple

from raftmft.core.fs.home_content import LEAST_OFFERED
from raftmft.core.fs.reference_log import Change
from raftmft.core.manifest import ID_SIZE, split_ids
from raftmft.core.sqlite_errors import InvalidContent
from raftmft.node.chunks.tally import BUCKET, FAN_OUT, FOUR_VALUES, PART, PARTS, WEIGHT, Tally, keys_in
from raftmft.node.host.clock import now_ms

MAX_TAKEN = 1 << 14
"""The number of new entries that one pass examines."""
MAX_RETRIED = 1 << 11
"""The number of spared entries that one pass examines."""
_EACH_ID = f"SELECT substr(?1, value, {ID_SIZE}) AS id FROM json_each(?2)"
"""Selects each of the concatenated ids that `_for_ids` passes as the first two parameters."""


class Referenced(NamedTuple):
    """`homes` is the number of owners that reference a chunk. `position` is that of the newest reference ever added."""

    homes: int
    is_index: bool
    position: int


class Taken(NamedTuple):
    """Entries of the queue, classified by the counts at log row `seq`."""

    seq: int
    unreferenced: list[bytes]
    referenced: list[bytes]


class QueueSize(NamedTuple):
    """The number of entries, and the time at which the oldest one that is not spared was added, or 0."""

    length: int = 0
    oldest_ms: int = 0


class CountFile(Tally):
    """The counts and the queue. Counts may be read only while the file is settled."""

    SCHEMA = (
        *Tally.SCHEMA,
        "CREATE TABLE counts (key, owner, count, position, PRIMARY KEY (key, owner)) WITHOUT ROWID",
        "CREATE TRIGGER count_ended AFTER UPDATE ON counts WHEN new.count = 0 "
        "BEGIN DELETE FROM counts WHERE key = new.key AND owner = new.owner; END",
        "CREATE TABLE large_files (file, owner, count, position, PRIMARY KEY (file, owner)) WITHOUT ROWID",
        "CREATE INDEX large_files_by_owner ON large_files (owner, position)",
        "CREATE TRIGGER large_file_ended AFTER UPDATE ON large_files WHEN new.count = 0 "
        "BEGIN DELETE FROM large_files WHERE file = new.file AND owner = new.owner; END",
        "CREATE TABLE queue (id BLOB PRIMARY KEY, seq, spared, since_ms) WITHOUT ROWID",
        "CREATE INDEX queue_in_order ON queue (spared, since_ms)",
        "CREATE TABLE queue_length AS SELECT 0 AS length",
        "CREATE TRIGGER queued AFTER INSERT ON queue BEGIN UPDATE queue_length SET length = length + 1; END",
        "CREATE TRIGGER dequeued AFTER DELETE ON queue BEGIN UPDATE queue_length SET length = length - 1; END",
    )

    # --- counts ----------------------------------------------------------------------------------
    def split(self, ids: Sequence[bytes]) -> tuple[list[bytes], list[bytes]]:
        """Returns the chunks that are proven to be unreferenced, and the others."""
        keys = keys_in(b"".join(ids))
        absent = set(
            self._json(
                "SELECT json_group_array(value) FROM json_each(?) "
                "WHERE NOT EXISTS (SELECT 1 FROM counts c WHERE c.key = value AND count > 0)",
                json.dumps(keys),
            )
        )
        if absent:
            self._prove_absent(absent)
        pairs = list(zip(ids, keys, strict=True))
        return [one for one, key in pairs if key in absent], [one for one, key in pairs if key not in absent]

    def look_up(self, ids: Sequence[bytes]) -> dict[bytes, Referenced]:
        """Describes those of the chunks that are referenced."""
        _, ids = self.split(ids)
        joined = b"".join(ids)
        rows = self._json(
            "SELECT json_group_array(json_array(j.key, (SELECT count(*) FROM counts c WHERE c.key = value), "
            f"substr(?, j.key * {ID_SIZE} + 1, {ID_SIZE}) IN (SELECT id FROM index_chunks), "
            "(SELECT max(position) FROM counts c WHERE c.key = value))) FROM json_each(?) j",
            joined,
            json.dumps(keys_in(joined)),
        )
        return {ids[at]: Referenced(homes, is_index == 1, position) for at, homes, is_index, position in rows}

    def wrong_buckets(self, parts: range) -> int:
        """Returns the number of buckets in these parts whose counts do not add up to their sums."""
        return sum(
            self._value(
                f"SELECT count(*) FROM (SELECT 1 FROM (SELECT key >> {BUCKET} AS prefix, count * {WEIGHT} AS total "
                "FROM counts WHERE key BETWEEN ? AND ? UNION ALL "
                "SELECT prefix, -total FROM sums WHERE bits = ? AND prefix BETWEEN ? AND ?) "
                "GROUP BY prefix HAVING sum(total) != 0)",
                part << PART,
                ((part + 1) << PART) - 1,
                BUCKET,
                part * FAN_OUT,
                (part + 1) * FAN_OUT - 1,
            )
            for part in parts
        )

    def _prove_absent(self, keys: set[int]) -> None:
        """Raises InvalidContent unless the checksums show that these keys have no counts. Deletion relies on this."""
        sums = self._verified_sums(PART, PARTS.start, self.progress.total)
        if self.progress.unexpanded:
            raise InvalidContent("a reference to an index chunk is missing")
        buckets: dict[int, int] = {}
        for part in {key >> PART for key in keys}:
            buckets |= self._verified_sums(BUCKET, part * FAN_OUT, sums.get(part, 0))
        # The chunk's own rows are left out, so the sum is also wrong if it has one that the lookup has missed.
        totals = self._json(
            f"SELECT json_group_array(json_array(value, (SELECT coalesce(sum(count * {WEIGHT}), 0) FROM counts "
            f"WHERE key BETWEEN value >> {BUCKET} << {BUCKET} AND value | {(1 << BUCKET) - 1} AND key != value "
            "AND count > 0))) FROM json_each(?)",
            json.dumps(sorted(keys)),
        )
        if any([total != buckets.get(key >> BUCKET, 0) for key, total in totals]):
            raise InvalidContent("reference counts do not match their checksum")

    def _verified_sums(self, bits: int, first: int, expected: int) -> dict[int, int]:
        sums = self._sums(bits, first)
        if sum(sums.values()) != expected:
            raise InvalidContent("its checksums do not match each other")
        return sums

    def _fold(self, end: tuple[int, int]) -> None:
        super()._fold(end)
        self._db.execute(
            "INSERT INTO counts SELECT key, owner, sum(delta), max(position * (delta > 0)) FROM staged "
            "WHERE (part, number) <= (?, ?) GROUP BY 1, 2 HAVING sum(delta) != 0 ON CONFLICT (key, owner) "
            "DO UPDATE SET count = count + excluded.count, position = max(position, excluded.position)",
            end,
        )

    # --- files for deduplication (home_index.py) -------------------------------------------------
    def large_files(self, owner: int, before: tuple[int, int], limit: int) -> list[tuple[int, int]]:
        """Returns (position, inode) for the owner's files of at least LEAST_OFFERED bytes, descending from `before`."""
        return self._db.execute(
            "SELECT position, file FROM large_files WHERE owner = ? AND (position, file) < (?, ?) "
            "ORDER BY position DESC, file DESC LIMIT ?",
            (owner, *before, limit),
        ).fetchall()

    def _stage_changes(self, changes: Sequence[Change]) -> None:
        super()._stage_changes(changes)
        large = [
            (file, owner, delta, position)
            for delta, owner, position, file, size, *_ in changes
            if file and size >= LEAST_OFFERED
        ]
        self._db.execute(
            f"INSERT INTO large_files SELECT {FOUR_VALUES} FROM json_each(?) WHERE 1 ON CONFLICT (file, owner) "
            "DO UPDATE SET count = count + excluded.count, position = max(position, excluded.position)",
            (json.dumps(large),),
        )

    # --- the queue -------------------------------------------------------------------------------
    def enqueue(self, ids: Sequence[bytes]) -> None:
        """Queues the chunks, and syncs the file even if there are none.

        Otherwise, a power failure could undo the counts that kept a large file's chunks out of the queue. If that file
        is then deleted before it is counted again, its chunks are never listed.
        """
        with self._synced_transaction():
            self._released(b"".join(ids))

    def walked(self, through: bytes | None) -> None:
        """Durably records the progress of the walk over all local copies. b"" begins one, and None ends it."""
        with self._synced_transaction():
            self.progress.walked = None if through is None else through.hex()

    def take(self) -> Taken:
        """Returns the next entries, which stay in the queue."""
        ids: list[bytes] = []
        for condition, limit in (("spared = 0", MAX_TAKEN), ("spared > 0", MAX_RETRIED)):
            hex_ids = self._value(
                f"SELECT group_concat(hex(id), '') FROM (SELECT id FROM queue WHERE {condition} "
                "ORDER BY spared, since_ms LIMIT ?)",
                limit,
            )
            ids += split_ids(bytes.fromhex(hex_ids or ""))
        unreferenced, referenced = self.split(ids)
        return Taken(self.progress.cursor.seq, unreferenced, referenced)

    def finish(self, taken: Taken, spared: set[bytes]) -> None:
        """Removes the entries that are not spared. An entry that was queued again since `take` stays as it is."""
        done = [one for one in taken.unreferenced + taken.referenced if one not in spared]
        with self._transaction():
            turn = (self._value("SELECT max(spared) FROM queue") or 0) + 1
            self._for_ids(
                f"UPDATE queue SET spared = ?4 WHERE id IN ({_EACH_ID}) AND seq <= ?3",
                b"".join(spared),
                taken.seq,
                turn,
            )
            self._for_ids(f"DELETE FROM queue WHERE id IN ({_EACH_ID}) AND seq <= ?3", b"".join(done), taken.seq)

    def queued_after(self, after: bytes) -> list[bytes]:
        """Returns the first MAX_TAKEN ids in the queue that are greater than `after`, in order."""
        rows = self._db.execute("SELECT id FROM queue WHERE id > ? ORDER BY id LIMIT ?", (after, MAX_TAKEN))
        return [chunk_id for (chunk_id,) in rows]

    def queue_size(self) -> QueueSize:
        """Measures the queue without reading it."""
        return QueueSize(
            int(self._value("SELECT length FROM queue_length")),
            int(self._value("SELECT min(since_ms) FROM queue WHERE spared = 0") or 0),
        )

    def _released(self, ids: bytes) -> None:
        self._for_ids(
            f"INSERT INTO queue SELECT id, ?3, 0, ?4 FROM ({_EACH_ID}) WHERE 1 ON CONFLICT (id) DO UPDATE "
            "SET seq = ?3, spared = 0, since_ms = CASE spared WHEN 0 THEN since_ms ELSE ?4 END",
            ids,
            self.progress.cursor.seq,
            now_ms(),
        )

    @contextmanager
    def _synced_transaction(self) -> Iterator[None]:
        self._db.execute("PRAGMA synchronous=FULL")
        with self._transaction():
            yield
        self._db.execute("PRAGMA synchronous=NORMAL")

    def _for_ids(self, statement: str, ids: bytes, *parameters: int) -> None:
        if ids:
            offsets = list(range(1, len(ids), ID_SIZE))  # SQL counts from 1
            self._db.execute(statement, (ids, json.dumps(offsets), *parameters))
