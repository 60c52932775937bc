"""Determines which blobs a set of snapshots needs, and which snapshots are affected by lost blobs.

The work is done in tables of a temporary file, so memory does not grow with the number of blobs. Snapshots share most
pieces of their lists, and each piece is read and examined only once.

To say which snapshots each damaged pack affects, a pack is given one bit of a *mask*. A lost blob has the bits of the
packs that should contain it, and a piece or snapshot has the bits of everything below it.
"""

from __future__ import annotations

import operator
import sqlite3
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import reduce
from typing import Any

from raftmft.core.manifest import ID_SIZE, split_ids
from raftmft.errors import RaftmftError
from raftmft.repository.cache import EACH_ID, number_of
from raftmft.repository.idlists import MAX_DEPTH, IdList
from raftmft.repository.packs import BlobLocation
from raftmft.repository.repository import Repository
from raftmft.repository.snapshots import Snapshot
from raftmft.repository.storage.base import ObjectMissing, ObjectUnreadable, StorageError

Progress = Callable[[str, int, int], None]
"""Is called with the name of a phase, the work done in it, and its total."""

STEP_ROWS = 4096
MAX_TRACED_PACKS = 50
OTHER_PACKS = 1 << MAX_TRACED_PACKS
"""The bit of all packs that have none of their own, including those of which nothing is known."""

_TABLES = """
CREATE TABLE work.roots (snapshot TEXT PRIMARY KEY, state_depth, state_ids, content_depth, content_ids, missing_depth,
                         missing_ids);
CREATE TABLE work.pieces (id BLOB, depth INTEGER, is_read INTEGER NOT NULL DEFAULT 0, content BLOB,
                          UNIQUE (id, depth));
CREATE INDEX work.unread_pieces ON pieces (is_read) WHERE is_read = 0;
CREATE TABLE work.needed (id BLOB PRIMARY KEY) WITHOUT ROWID;
CREATE TABLE work.essential (id BLOB PRIMARY KEY) WITHOUT ROWID;
CREATE TABLE work.suspects (number INTEGER PRIMARY KEY);
CREATE TABLE work.lost (id BLOB PRIMARY KEY) WITHOUT ROWID;
CREATE TABLE work.masks (id BLOB, depth INTEGER, mask INTEGER, PRIMARY KEY (id, depth)) WITHOUT ROWID;
"""


def no_progress(phase: str, done: int, total: int) -> None:
    """A Progress that shows nothing."""


def progress_text(tell: Callable[[str], None]) -> Progress:
    """Returns a Progress that passes one line to `tell`."""
    return lambda phase, done, total: tell(f"{phase}, {done} of {total}" if total else phase)


class BlobUsage:
    """The blobs that the added snapshots need. `repository` must have been opened for this alone."""

    def __init__(self, repository: Repository) -> None:
        self._repository = repository
        repository.catalog.attach_work()
        repository.catalog.use(lambda cache: cache.db.executescript(_TABLES))

    def rows(self, sql: str, *parameters: object) -> list[Any]:
        """Runs one statement on the cache and returns all of its rows."""
        return self._repository.catalog.use(lambda cache: cache.db.execute(sql, parameters).fetchall())

    def add(self, snapshots: Iterable[Snapshot], on_unreadable: Callable[[str], None] = lambda _: None) -> None:
        """Marks everything that these snapshots need.

        A piece that cannot be read is recorded without its content, and `on_unreadable` is called with the reason.
        """

        def failed(_: bytes, error: RaftmftError) -> None:
            raise_if_request_failed(error)
            on_unreadable(str(error))

        for snapshot in snapshots:
            roots = (snapshot.state_list, snapshot.content_list, snapshot.missing_list)
            self.rows(
                "INSERT OR IGNORE INTO roots VALUES (?, ?, ?, ?, ?, ?, ?)",
                snapshot.id,
                *(value for root in roots for value in root),
            )
            for root in roots:
                self.mark(root)
        while rows := self.rows(f"SELECT rowid, id FROM pieces WHERE is_read = 0 LIMIT {STEP_ROWS}"):
            ids = [piece_id for _, piece_id in rows]
            for piece_id, content in self._repository.read_many(ids, failed):
                if len(content) % ID_SIZE == 0:
                    for (depth,) in self.rows("SELECT depth FROM pieces WHERE id = ?", piece_id):
                        self.mark(IdList(depth - 1, content))
                    self.rows("UPDATE pieces SET content = ? WHERE id = ?", content, piece_id)
            self._many("UPDATE pieces SET is_read = 1 WHERE rowid = ?", [(rowid,) for rowid, _ in rows])

    def find_essential(self, lists: Iterable[IdList]) -> int:
        """Fills the table `essential` with the blobs of these lists, whose pieces `add` has read. Returns how many."""
        seen: set[tuple[int, bytes]] = set()
        waiting = list(lists)
        while waiting:
            depth, ids = waiting.pop()
            if ids and not depth:
                self.rows(f"{EACH_ID} INSERT OR IGNORE INTO essential SELECT id FROM wanted", ids)
            for piece_id in split_ids(ids) if depth else ():
                if (depth, piece_id) not in seen:
                    seen.add((depth, piece_id))
                    waiting += [
                        IdList(depth - 1, content)
                        for (content,) in self.rows(
                            "SELECT content FROM pieces WHERE id = ? AND content IS NOT NULL LIMIT 1", piece_id
                        )
                    ]
        return int(self.rows("SELECT count(*) FROM essential")[0][0])

    def find_lost(self, suspects: Iterable[str] = ()) -> None:
        """Fills the table `lost` with the needed blobs that cannot be read.

        A blob in a usable pack is taken to be intact, unless that pack is one of `suspects`. All others are read.
        """
        self._many("INSERT OR IGNORE INTO suspects VALUES (?)", [(number_of(name),) for name in suspects])
        self.rows("DELETE FROM lost")
        self.rows("""INSERT INTO lost SELECT id FROM needed n WHERE NOT EXISTS (SELECT 1 FROM blobs b
                     CROSS JOIN usable u ON u.number = b.pack WHERE b.id = n.id AND u.number NOT IN suspects)""")
        for place, content in self._repository.reader.read_places(self.places_of("lost")):
            if isinstance(content, bytes):
                self.rows("DELETE FROM lost WHERE id = ?", place.id)
            else:
                raise_if_request_failed(content)
        self.rows("INSERT OR IGNORE INTO lost SELECT id FROM pieces WHERE content IS NULL")

    def packs_of_lost_blobs(self) -> list[str]:
        """Returns the first MAX_TRACED_PACKS packs that should contain a lost blob."""
        return [
            name
            for (name,) in self.rows(
                f"""SELECT DISTINCT p.name FROM lost CROSS JOIN blobs b USING (id) JOIN packs p ON p.number = b.pack
                LIMIT {MAX_TRACED_PACKS}"""
            )
        ]

    def affected(self, traced: Sequence[str] = ()) -> dict[str, int]:
        """Returns the mask of each snapshot that needs a blob from `find_lost`. Bit n is that of pack `traced[n]`.

        The chunks that a snapshot itself lists as missing do not count.
        """
        if not self.rows("SELECT 1 FROM lost LIMIT 1"):
            return {}
        bits = {number_of(name): 1 << position for position, name in enumerate(traced[:MAX_TRACED_PACKS])}
        return self._repository.catalog.use(lambda cache: _Tracer(cache.db, bits).snapshots())

    def unreadable(self) -> list[str]:
        """Returns the snapshots whose lists cannot be read completely, so that it is unknown what they need."""
        if not self.rows("SELECT 1 FROM pieces WHERE content IS NULL LIMIT 1"):
            return []
        self.rows("DELETE FROM lost")
        self.rows("INSERT OR IGNORE INTO lost SELECT id FROM pieces WHERE content IS NULL")
        return sorted(self.affected())

    def places_of(self, table: str, condition: str = "1") -> Iterator[BlobLocation]:
        """Yields the copies of a table's blobs in the order of reading. `condition` selects rows `l` of `listed`."""
        self.rows("DROP TABLE IF EXISTS sorted")
        self.rows(f"""CREATE TABLE work.sorted AS SELECT l.name, b.offset, b.length, b.encoding, b.id FROM {table}
                      CROSS JOIN blobs b USING (id) JOIN listed l ON l.number = b.pack WHERE {condition}
                      ORDER BY 1, 2""")
        done = 0
        while rows := self.rows(f"SELECT * FROM sorted WHERE rowid > ? ORDER BY rowid LIMIT {STEP_ROWS}", done):
            done += len(rows)
            yield from map(BlobLocation._make, rows)

    def mark(self, ids: IdList) -> None:
        """Marks these blobs as needed. If they are pieces, the next `add` reads them."""
        if ids.ids:
            self.rows(f"{EACH_ID} INSERT OR IGNORE INTO needed SELECT id FROM wanted", ids.ids)
            if ids.depth:
                self.rows(
                    f"{EACH_ID} INSERT OR IGNORE INTO pieces (id, depth) SELECT id, ?2 FROM wanted", ids.ids, ids.depth
                )

    def _many(self, sql: str, rows: list[Any]) -> None:
        self._repository.catalog.use(lambda cache: cache.db.executemany(sql, rows))


class _Tracer:
    """Carries the masks of lost blobs up through the pieces to the snapshots. Lost pieces have a mask themselves."""

    def __init__(self, db: sqlite3.Connection, bits: dict[int, int]) -> None:
        self._db = db
        db.execute("DELETE FROM masks")
        add = "INSERT INTO masks VALUES (?, 0, ?) ON CONFLICT (id, depth) DO UPDATE SET mask = mask | excluded.mask"
        db.executemany(
            add,
            (
                (blob_id, bits.get(pack, OTHER_PACKS))
                for blob_id, pack in db.execute("SELECT id, pack FROM lost LEFT JOIN blobs USING (id)")
            ),
        )
        for depth in range(1, MAX_DEPTH + 1):
            for piece_id, content in db.execute("SELECT id, content FROM pieces WHERE depth = ?", (depth,)):
                below = IdList(0, piece_id) if content is None else IdList(depth - 1, content)
                if mask := self._mask(below, set()):
                    db.execute("INSERT INTO masks VALUES (?, ?, ?)", (piece_id, depth, mask))

    def snapshots(self) -> dict[str, int]:
        found = {}
        for snapshot, *values in self._db.execute("SELECT * FROM roots"):
            state, contents, missing = (IdList(*values[at : at + 2]) for at in (0, 2, 4))
            excused = set(self._leaves(missing))
            if mask := self._mask(state, set()) | self._mask(contents, excused) | self._mask(missing, excused):
                found[snapshot] = mask
        return found

    def _mask(self, ids: IdList, excused: set[bytes]) -> int:
        rows = self._db.execute(
            f"{EACH_ID} SELECT id, mask FROM wanted CROSS JOIN masks USING (id) WHERE depth = ?2", (ids.ids, ids.depth)
        ).fetchall()
        masks = []
        for blob_id, mask in rows:
            if excused and ids.depth and (content := self._content(blob_id)) is not None:
                masks.append(self._mask(IdList(ids.depth - 1, content), excused))
            elif blob_id not in excused:
                masks.append(mask)
        return reduce(operator.or_, masks, 0)

    def _leaves(self, ids: IdList) -> Iterator[bytes]:
        for blob_id in split_ids(ids.ids):
            if ids.depth == 0:
                yield blob_id
            else:
                yield from self._leaves(IdList(ids.depth - 1, self._content(blob_id) or b""))

    def _content(self, piece_id: bytes) -> bytes | None:
        content: bytes | None = self._db.execute("SELECT content FROM pieces WHERE id = ?", (piece_id,)).fetchone()[0]
        return content


def raise_if_request_failed(error: RaftmftError) -> None:
    """Raises the error if it is a failed request, which does not show that anything is lost."""
    if isinstance(error, StorageError) and not isinstance(error, ObjectMissing | ObjectUnreadable):
        raise error
