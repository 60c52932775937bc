"""The registry of everything in the replicated state that references content.

Content may be deleted if no kind in KINDS references it and no client is using it. Referenced content is repaired, is
copied before a member leaves, and is reported when it has too few copies. All of these tasks read the state through
this module, so a new table that contains a manifest only needs an entry here, and triggers in tables.py.

**Positions.** A *walk* visits all references page by page, ordered by their *position*: a Raft index, normally the one
at which the content was published. Many references can share a position, such as a file and its events, and a page
always contains all of them. A reference that is derived from another one has the same position (a file that goes to the
trash) or a later one (an event's file that is copied), never an earlier one. Content can therefore move ahead of a walk
but not behind it, and a walk that reaches the end has seen all content that is referenced at that moment.

**Cost.** Each page is one query that merges the tables in index order. Feature level 7 adds the necessary indexes to
the tables for rules; below that level, these tables are scanned for each page. `opens`, `uploads` and `sources` are
always scanned, which is cheap because they only have rows for transfers in progress.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from dataclasses import replace
from functools import lru_cache
from itertools import chain
from typing import NamedTuple

from raftmft.core.fs import reference_log
from raftmft.core.manifest import Manifest
from raftmft.core.retention.tables import FIRST_SYNTHETIC_VERSION, SYNTHETIC_VERSION
from raftmft.core.rules.tables import RESULT_POSITION
from raftmft.core.state import State
from raftmft.immutable import immutable

PAGE = 1000
MAX_COUNTED = 2000
"""The maximum number of rows that `ContentIndex.totals_outside_quotas` reads from one source."""

Positioned = tuple[int, Manifest]


@immutable
class ManifestRows:
    """SQL fragments that select rows with a manifest.

    The rows are those of `table`, aliased as `t`, that match `where`. `via` is an optional table that is joined to find
    them. `key` identifies a row, and `owner` is the home or folder to which the content is attributed. Backups
    have only the content of the rows that match `backed_up`.
    """

    table: str
    position: str
    key: str
    owner: str
    where: str = "1"
    via: str = ""
    depth: str = "t.depth"
    backed_up: str = "1"


@immutable
class ReferenceKind:
    """One kind of reference: the rows of `sources` that match `condition`.

    `name` appears in the admin API. `remedy` is the advice to show if the content is lost, with {key} as a placeholder
    for the row's key. `in_file_totals` is True if the totals of homes and folders include this kind. `is_current`
    is True for a file that its sender regards as delivered, without which no backup is good.
    """

    name: str
    sources: tuple[ManifestRows, ...]
    remedy: str
    condition: str = "1"
    in_file_totals: bool = False
    is_current: bool = False


class ContentReference(NamedTuple):
    """One row that references content."""

    kind: ReferenceKind
    position: int
    key: int
    manifest: Manifest


_INODES = ManifestRows("inodes", "t.version", "t.id", "t.uid", "t.version > 0")
# A removed file has version 0, so its position comes from the opens and uploads that still refer to it.
_REMOVED = "t.version = 0 AND t.ids != x''"
_REMOVED_INODES = (
    ManifestRows("inodes", "o.version", "t.id", "t.uid", f"t.id = o.inode AND {_REMOVED}", via="opens o"),
    ManifestRows(
        "inodes", "max(u.id, u.base)", "t.id", "t.uid", f"t.id = u.file AND u.file > 0 AND {_REMOVED}", via="uploads u"
    ),
)
_PARTIALS = ManifestRows("partials", "t.version", "t.begun", "t.uid")
_RESUMABLE = ManifestRows("resumable", "t.version", "t.id", "t.uid", "t.version > 0")
_SOURCES = ManifestRows(
    "sources",
    "t.version",
    "t.upload",
    "(SELECT uid FROM uploads WHERE id = t.upload)",
    "t.size > 0 AND EXISTS (SELECT 1 FROM uploads WHERE id = t.upload)",
)
_REPLACED = ManifestRows("ftp_replaced", "t.version", "t.id", "t.tree", "t.size > 0")
# The unary plus prevents SQLite from starting each page's index scan at version 0.
_KEPT = (
    ManifestRows(
        "kept", "t.version", "t.version", "t.tree", f"+t.version >= 0 AND t.version < {FIRST_SYNTHETIC_VERSION}"
    ),
    ManifestRows("kept", "t.at", "t.version", "t.tree", SYNTHETIC_VERSION),
)
_EVENTS = ManifestRows("events", "t.file_version", "t.id", "t.tree", "t.size > 0 AND t.state != 'done'")
_RESULTS = ManifestRows("event_results", RESULT_POSITION, "t.event", "t.tree", "t.size > 0")
_LISTED = ManifestRows("event_files", "t.file_version", "t.event", "t.tree", "t.size > 0", backed_up="NOT t.is_private")
_TOMBSTONES = ManifestRows("tombstones", "t.version", "t.file", "t.tree", "t.size > 0")
_PACKS = ManifestRows("audit_packs", "t.version", "t.version", "0", depth="0")
_AS2 = ManifestRows("as2_contents", "t.version", "coalesce(t.message, 0)", "t.tree", "t.size > 0")

_DROP_KEPT = "only a backup may still have it; to give it up, run raftmft file drop {key}"
_DROP_EVENT = "run raftmft event drop {key}, and upload the file again"

FILE = ReferenceKind(
    "file", (_INODES,), "upload it again, or remove it", "t.nlink > 0", in_file_totals=True, is_current=True
)
HELD = ReferenceKind(
    "held",
    (_INODES,),
    "run raftmft inspection drop {key}, and upload it again",
    "t.nlink <= 0",
    in_file_totals=True,
    is_current=True,
)
REMOVED = ReferenceKind("removed", _REMOVED_INODES, "it disappears when it is closed; see raftmft sessions list")
PARTIAL = ReferenceKind("partial", (_PARTIALS, _RESUMABLE), "upload it again from the start")
SOURCE = ReferenceKind(
    "source", (_SOURCES, _REPLACED), "it disappears when the upload ends; see raftmft file list --uploading"
)
VERSION = ReferenceKind("version", _KEPT, _DROP_KEPT, "t.file != 0")
TRASH = ReferenceKind("trash", _KEPT, _DROP_KEPT, "t.file = 0")
EVENT = ReferenceKind("event", (_EVENTS,), _DROP_EVENT)
RESULT = ReferenceKind("result", (_RESULTS, _LISTED), _DROP_EVENT)
TOMBSTONE = ReferenceKind("tombstone", (_TOMBSTONES,), "it disappears within a minute")
AUDIT_PACK = ReferenceKind("audit-pack", (_PACKS,), "these records can only be read from a backup or an export")
AS2_EVIDENCE = ReferenceKind("as2-evidence", (_AS2,), "only a backup may still have it; it disappears when it expires")

KINDS = (FILE, HELD, REMOVED, PARTIAL, SOURCE, VERSION, TRASH, EVENT, RESULT, TOMBSTONE, AUDIT_PACK, AS2_EVIDENCE)


def all_contents(reader: sqlite3.Connection) -> Iterator[list[tuple[int, Manifest]]]:
    """Yields (owner, manifest) for all references in one consistent state, in pages of PAGE items.

    This is meant to run in a thread, with a `reader` from `database.open_reader`.
    """
    for page in _pages(reader, "{owner}"):
        yield [(owner, Manifest(size, depth, ids)) for owner, size, depth, ids in page]


def all_positions(reader: sqlite3.Connection) -> Iterator[list[Positioned]]:
    """Yields the pages of a walk. No transaction is open between them, so the caller may pause."""
    after = -1
    while page := _walk(reader, after, PAGE):
        yield page
        after = page[-1][0]


def ordered_contents(
    reader: sqlite3.Connection, after: int, tables: frozenset[str], *, invert: bool = False
) -> sqlite3.Cursor:
    """Returns (position, index in KINDS, size, depth, ids) of references above `after`, sorted by position.

    They are those that depend on nothing but their own row in one of `tables`, or with `invert`, all others.
    Content that does not belong in a backup is omitted.
    """
    selects = _selects(
        _restricted(tables, invert), _tables(reader), "{position}, {kind}", "{position} > +?1 AND {backed_up}"
    )
    return reader.execute(f"{' UNION ALL '.join(selects)} ORDER BY 1", (after,))


@lru_cache(maxsize=2)
def _restricted(tables: frozenset[str], invert: bool) -> tuple[ReferenceKind, ...]:
    return tuple(
        replace(
            kind,
            sources=tuple(source for source in kind.sources if (source.table in tables and not source.via) != invert),
        )
        for kind in KINDS
    )


def total_bytes(reader: sqlite3.Connection) -> int:
    """Returns the size of all content that a backup has. It reads every reference."""
    rows = _select(reader, "{position} AS position", "t.size > 0 AND {backed_up}")
    sizes = f"SELECT DISTINCT position, size FROM ({rows})"
    return int(reader.execute(f"SELECT total(size) FROM ({sizes})").fetchone()[0])


class ContentIndex:
    """Reads references by position, on the state machine's own connection. Each call sees one consistent state."""

    def __init__(self, state: State) -> None:
        self._state = state

    def log_bytes_after(self, cursor: reference_log.Cursor) -> int:
        """See reference_log.bytes_after."""
        return reference_log.bytes_after(self._state.db, cursor)

    def log_head(self) -> reference_log.Cursor:
        """Returns the end of the log of references, which exists from feature level 13."""
        return reference_log.head(self._state.db)

    def manifests_since(self, after: int, limit: int) -> list[Positioned]:
        """Returns the next page of a walk: the distinct (position, manifest) pairs above the position `after`, sorted.

        The page covers `limit` references and all others at its last position, so it can be shorter or longer than
        `limit`. Only an empty page ends the walk.
        """
        return _walk(self._state.db, after, limit)

    def references(self, position: int, manifest: Manifest, limit: int) -> list[ContentReference]:
        """Returns the first `limit` references to this content at this position, in the order of KINDS."""
        db = self._state.db
        select = _select(db, "{kind}, {key}", "{position} = ?1 AND t.ids = ?2")
        rows = db.execute(f"SELECT DISTINCT * FROM ({select}) ORDER BY 1, 2 LIMIT ?3", (position, manifest.ids, limit))
        return [ContentReference(KINDS[kind], position, key, Manifest(*content)) for kind, key, *content in rows]

    def totals_outside_quotas(self) -> tuple[int, int]:
        """Estimates (references, bytes) for the kinds that the totals of homes and folders omit.

        Shared content is counted once per reference, and at most MAX_COUNTED rows are counted per source.
        """
        db = self._state.db
        kinds = tuple(kind for kind in KINDS if not kind.in_file_totals)
        samples = " UNION ALL ".join(
            f"SELECT size FROM ({select} LIMIT {MAX_COUNTED})"
            for select in _selects(kinds, _tables(db), "0", "{position} > 0")
        )
        count, size = db.execute(f"SELECT count(*), total(size) FROM ({samples})").fetchone()
        return count, int(size)


def _walk(db: sqlite3.Connection, after: int, limit: int) -> list[Positioned]:
    tables = _tables(db)
    above, at = (
        " UNION ALL ".join(_selects(KINDS, tables, "{position}", condition))
        for condition in ("{position} > +?1", "{position} = ?1")
    )
    rows = db.execute(f"{above} ORDER BY 1 LIMIT +?2", (after, limit)).fetchall()
    if len(rows) == limit:
        rows += db.execute(f"SELECT DISTINCT * FROM ({at})", rows[-1][:1])
    return [(position, Manifest(size, depth, ids)) for position, size, depth, ids in sorted(set(rows))]


def _pages(reader: sqlite3.Connection, first_column: str) -> Iterator[list[tuple[int, int, int, bytes]]]:
    reader.execute("BEGIN")
    try:
        rows = reader.execute(_select(reader, first_column, "t.size > 0"))
        while page := rows.fetchmany(PAGE):
            yield page
    finally:
        reader.execute("ROLLBACK")


def _tables(db: sqlite3.Connection) -> frozenset[str]:
    """Returns the names of the tables that exist at the state's feature level."""
    return frozenset(chain.from_iterable(db.execute("SELECT name FROM sqlite_master WHERE type = 'table'")))


def _select(db: sqlite3.Connection, columns: str, condition: str) -> str:
    return " UNION ALL ".join(_selects(KINDS, _tables(db), columns, condition))


@lru_cache(maxsize=64)
def _selects(kinds: tuple[ReferenceKind, ...], tables: frozenset[str], columns: str, condition: str) -> tuple[str, ...]:
    """Returns, for each source, a SELECT of `columns`, size, depth and ids.

    `columns` and `condition` can contain {position}, {key}, {owner}, and {kind}, which is the index into `kinds`. Kinds
    that share a source share its SELECT. Otherwise each page would scan all trash in search of the next version.
    """
    cases: dict[ManifestRows, str] = {}
    for number, kind in enumerate(kinds):
        for source in kind.sources:
            if source.table in tables:
                cases[source] = f"{cases.get(source, 'CASE')} WHEN {kind.condition} THEN {number}"
    selects = []
    for source, case in cases.items():
        rows = f"{source.via} CROSS JOIN {source.table} t" if source.via else f"{source.table} t"
        # Given two lower bounds, SQLite starts at the first one, so `condition` precedes the source's own.
        select = (
            f"SELECT {columns}, t.size, {source.depth}, t.ids FROM {rows} "
            f"WHERE {condition} AND {source.where} AND {{kind}} IS NOT NULL"
        )
        selects.append(
            select.format(
                kind=f"{case} END",
                position=source.position,
                key=source.key,
                owner=source.owner,
                backed_up=source.backed_up,
            )
        )
    return tuple(selects)
