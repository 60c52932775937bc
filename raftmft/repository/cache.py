"""The local SQLite cache of pack trailers, which answers where a blob is stored.

The shared file records only facts that never change: this pack has this size and contains these blobs. Which packs
exist and which are retired is kept in temporary tables, which each process fills from its own listing of the target. A
stale file therefore cannot make a blob appear to be stored.

Neither can a damaged one. A blob counts as stored only if a row has its 256-bit id together with the 64-bit number of a
listed pack, which is the start of that pack's random name. An altered row matches nothing, so the blob is sent again.
"""

from __future__ import annotations

import json
import sqlite3
import zlib
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path

from raftmft.core.manifest import ID_SIZE
from raftmft.core.sqlite_errors import InvalidContent
from raftmft.repository.packs import ENTRY, MAX_BLOB_BYTES, MAX_PACK_BYTES, PACK_HEADER, BlobLocation, Pack

APPLICATION_ID = int.from_bytes(b"RMFC")
VERSION = 2
MAX_MEMORY_KIB = 8192
LOCK_TIMEOUT_S = 120
QUERY_IDS = 4096

_SHARED = f"""
BEGIN IMMEDIATE;
CREATE TABLE IF NOT EXISTS packs (number INTEGER PRIMARY KEY, name TEXT NOT NULL, size INTEGER NOT NULL,
                                  is_indexed INTEGER NOT NULL);
CREATE TABLE IF NOT EXISTS trailers (number INTEGER PRIMARY KEY, checksum INTEGER, trailer BLOB NOT NULL);
CREATE TABLE IF NOT EXISTS blobs (id BLOB, pack INTEGER, offset INTEGER, length INTEGER, encoding INTEGER,
                                  PRIMARY KEY (id, pack)) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS indexes (name TEXT PRIMARY KEY, bytes INTEGER NOT NULL, numbers TEXT NOT NULL);
CREATE TABLE IF NOT EXISTS facts (number INTEGER PRIMARY KEY, kind BLOB, key BLOB, value BLOB, hash BLOB);
PRAGMA application_id = {APPLICATION_ID};
PRAGMA user_version = {VERSION};
COMMIT;
"""
_PRIVATE = """
CREATE TEMP TABLE listed (number INTEGER PRIMARY KEY, name TEXT NOT NULL, size INTEGER NOT NULL);
CREATE TEMP TABLE retired (name TEXT PRIMARY KEY) WITHOUT ROWID;
CREATE TEMP TABLE usable (number INTEGER PRIMARY KEY);
CREATE TEMP TABLE earlier (number INTEGER PRIMARY KEY);
"""
_USABLE = """SELECT number FROM listed l JOIN packs p USING (number)
             WHERE p.name = l.name AND p.size = l.size AND l.name NOT IN retired"""
EACH_ID = f"""WITH RECURSIVE positions(at) AS (SELECT 1 UNION ALL SELECT at + {ID_SIZE} FROM positions
                                              WHERE at + {ID_SIZE} < length(?1)),
              wanted(at, id) AS (SELECT at, substr(?1, at, {ID_SIZE}) FROM positions)"""
"""Defines the table `wanted` from concatenated ids in the first parameter, so that one statement handles them all."""


def _has_expected_columns(db: sqlite3.Connection) -> bool:
    """Checks the schema, because a missing table or column would later look like an error in a statement."""
    query = "SELECT m.name, c.name FROM sqlite_master m, pragma_table_info(m.name) c"
    with closing(sqlite3.connect(":memory:")) as expected:
        expected.executescript(_SHARED)
        return set(expected.execute(query)) <= set(db.execute(query))


def number_of(name: str) -> int:
    """Returns the key of a pack in the cache."""
    return int(name[:16], 16) - (1 << 63)


class Cache:
    """One connection to the cache. It is not thread-safe, and all methods raise sqlite3.Error."""

    def __init__(self, path: Path) -> None:
        self.db = sqlite3.connect(path, timeout=LOCK_TIMEOUT_S, isolation_level=None, check_same_thread=False)
        try:
            self.db.executescript(f"PRAGMA synchronous = OFF; PRAGMA cache_size = -{MAX_MEMORY_KIB};")
            found = self.db.execute("SELECT * FROM pragma_application_id, pragma_user_version").fetchone()
            if found == (0, 0):
                self.db.executescript("PRAGMA journal_mode = WAL;" + _SHARED)
            elif found != (APPLICATION_ID, VERSION) or not _has_expected_columns(self.db):
                raise InvalidContent("the file has another format")
            self.db.executescript(_PRIVATE)
        except BaseException:
            self.db.close()
            raise

    @contextmanager
    def transaction(self, mode: str = "IMMEDIATE") -> Iterator[None]:
        """Runs a block atomically. IMMEDIATE locks the shared file, and DEFERRED suffices for temporary tables."""
        self.db.execute(f"BEGIN {mode}")
        with self.db:
            yield

    def set_listing(self, retired: Iterable[str], packs: Iterable[tuple[str, int]]) -> None:
        """Replaces this process's view of the target. `retired` is consumed before `packs`."""
        # A pack that another process adds during the listing must not be taken for one that has gone.
        self.db.executescript("DELETE FROM earlier; INSERT INTO earlier SELECT number FROM packs;")
        with self.transaction("DEFERRED"):
            self.db.execute("DELETE FROM listed")
            self.db.execute("DELETE FROM retired")
            self.db.executemany("INSERT OR IGNORE INTO retired VALUES (?)", ((name,) for name in retired))
            self.db.executemany(
                "INSERT OR IGNORE INTO listed VALUES (?, ?, ?)",
                ((number_of(name), name, min(size, MAX_PACK_BYTES + 1)) for name, size in packs),
            )

    def unknown_packs(self, limit: int, after: int = -1 << 63) -> list[tuple[int, str, int]]:
        """Returns (number, name, size) of listed packs whose trailers are not cached, in order of their numbers."""
        return self.db.execute(
            "SELECT number, name, size FROM listed WHERE number > ? AND number NOT IN "
            "(SELECT number FROM packs) ORDER BY number LIMIT ?",
            (after, limit),
        ).fetchall()

    def update_usable(self) -> bool:
        """Determines which packs are intact and not retired. Returns whether any pack has ceased to be so."""
        with self.transaction("DEFERRED"):
            lost = self.db.execute(f"DELETE FROM usable WHERE number NOT IN ({_USABLE})").rowcount
            self.db.execute(f"INSERT OR IGNORE INTO usable {_USABLE}")
        return lost > 0

    def forget_unlisted(self) -> None:
        """Removes the packs that were cached before the last listing and are not in it."""
        self.db.execute("DELETE FROM earlier WHERE number IN (SELECT number FROM listed)")
        if self.db.execute("SELECT 1 FROM earlier").fetchone():
            with self.transaction():
                for (number,) in self.db.execute("SELECT number FROM packs WHERE number IN earlier").fetchall():
                    self.db.executemany(
                        "DELETE FROM blobs WHERE id = ? AND pack = ?",
                        (row[:2] for row in _rows(number, self.pack(number).trailer)),
                    )
                for table in ("trailers", "packs"):
                    self.db.execute(f"DELETE FROM {table} WHERE number IN earlier")
                # An empty listing may be that of a mount point. If the packs return, their indexes are needed again.
                self.db.execute("DELETE FROM indexes WHERE NOT EXISTS (SELECT 1 FROM listed)")

    def add(self, packs: Iterable[Pack], *, is_indexed: bool = False) -> None:
        """Caches trailers, and whether an index is known to contain them. Must be called in a transaction."""
        for pack in packs:
            number = number_of(pack.name)
            if self.db.execute(
                "INSERT OR IGNORE INTO packs VALUES (?, ?, ?, ?)", (number, pack.name, pack.size, is_indexed)
            ).rowcount:
                self.db.execute(
                    "INSERT OR REPLACE INTO trailers VALUES (?, ?, ?)", (number, _checksum(pack), pack.trailer)
                )
                self.db.executemany("INSERT OR IGNORE INTO blobs VALUES (?, ?, ?, ?, ?)", _rows(number, pack.trailer))
            elif is_indexed:
                self.db.execute("UPDATE packs SET is_indexed = 1 WHERE number = ?", (number,))

    def add_written(self, pack: Pack) -> None:
        """Caches a pack that this process has just stored, and counts it as listed."""
        number = number_of(pack.name)
        with self.transaction():
            self.add([pack])
            self.db.execute("INSERT OR IGNORE INTO listed VALUES (?, ?, ?)", (number, pack.name, pack.size))
            self.db.execute(f"INSERT OR IGNORE INTO usable {_USABLE} AND number = ?", (number,))

    def pack(self, number: int) -> Pack:
        """Returns a cached pack. It has a checksum, because damage to it would be copied into an index."""
        row = self.db.execute(
            "SELECT name, size, trailer, checksum FROM packs JOIN trailers USING (number) WHERE number = ?", (number,)
        ).fetchone()
        if row is None or not isinstance(row[2], bytes) or _checksum(pack := Pack(*row[:3])) != row[3]:
            raise InvalidContent("a trailer is damaged")
        return pack

    def usable(self) -> set[int]:
        """Returns the numbers of the packs that are listed, intact and not retired."""
        return {number for (number,) in self.db.execute("SELECT number FROM usable")}

    def locate(self, ids: Sequence[bytes]) -> tuple[set[int], list[bytes]]:
        """Returns usable packs that together contain these blobs, and the blobs that are in none, in their order."""
        packs = set()
        lacking = []
        for start in range(0, len(ids), QUERY_IDS):
            # The LIMIT keeps SQLite from merging the subquery, which would look each id up twice.
            ((numbers, positions),) = self.db.execute(
                f"""{EACH_ID}
                SELECT json_group_array(DISTINCT pack), json_group_array(at) FILTER (WHERE pack IS NULL) FROM (
                    SELECT at, (SELECT b.pack FROM blobs b CROSS JOIN usable u ON u.number = b.pack
                                WHERE b.id = w.id) pack
                    FROM wanted w LIMIT {QUERY_IDS})""",
                (b"".join(ids[start : start + QUERY_IDS]),),
            )
            packs.update(json.loads(numbers))
            lacking += [ids[start + at // ID_SIZE] for at in sorted(json.loads(positions))]
        return packs - {None}, lacking

    def places(self, ids: Sequence[bytes], *, only_usable: bool = False) -> list[BlobLocation]:
        """Returns all copies of these blobs in listed packs. Those in retired or truncated packs come last."""
        if not ids:
            return []
        rows = self.db.execute(
            f"""{EACH_ID} SELECT l.name, b.offset, b.length, b.encoding, b.id
            FROM wanted w CROSS JOIN blobs b ON b.id = w.id CROSS JOIN listed l ON l.number = b.pack
            WHERE typeof(b.offset) = 'integer' AND b.offset BETWEEN 0 AND {MAX_PACK_BYTES}
              AND typeof(b.length) = 'integer' AND b.length BETWEEN 1 AND {2 * MAX_BLOB_BYTES}
              AND (NOT ?2 OR +b.pack IN usable)
            ORDER BY b.pack NOT IN usable""",
            (b"".join(ids), only_usable),
        )
        return list(map(BlobLocation._make, rows))


def _checksum(pack: Pack) -> int:
    return zlib.crc32(pack.trailer, zlib.crc32(f"{pack.name} {pack.size}".encode()))


def _rows(number: int, trailer: bytes) -> Iterator[tuple[bytes, int, int, int, int]]:
    offset = len(PACK_HEADER)
    for blob_id, length, encoding in ENTRY.iter_unpack(trailer):
        yield blob_id, number, offset, length, encoding
        offset += length
