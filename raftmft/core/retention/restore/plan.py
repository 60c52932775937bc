"""The plan of a restore: its wanted entries and its steps, in a temporary database, so that its size is not limited by
memory.

A path is stored as its names joined by NUL bytes. In that order, a directory is followed by everything below it.
"""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Iterable, Iterator
from dataclasses import astuple
from functools import partial
from typing import Any, NamedTuple

from raftmft.core.command import Command, Path
from raftmft.core.fs.namespace import FILE
from raftmft.core.manifest import Manifest
from raftmft.core.names import MAX_NAME_BYTES, path_text
from raftmft.core.retention.commands import CheckedRestorePut, Provenance, RestorePut, RestoreRemove
from raftmft.core.retention.restore.entries import Wanted

CREATE, REPLACE, ATTRIBUTES, REPAIR, REMOVE = CHANGES = ("create", "replace", "attributes", "repair", "remove")
"""The actions that change something. REPAIR brings back lost chunks of a file that is otherwise as wanted."""
LEAVE = "leave"
"""The action that only lists an entry which is newer than the requested time, and stays."""
OMIT = "omit"
"""The action that only lists a wanted entry which no restore may return (erasure/exclusions.py)."""
TOTALS = (*CHANGES, LEAVE, OMIT, "problems", "permanent", "unchanged")
PAGE = 1000
_WANTED = (
    "path, kind, mode, mtime, maker, size, digest, depth, ids, target, version, reference, fingerprint, provenance"
)
_ONLY_LISTED = f"action IN ('{LEAVE}', '{OMIT}')"


class RestoreStep(NamedTuple):
    """One change of the entry at `path`, which is relative to the destination.

    Steps run in the order of their `phase`, and those of one phase can run concurrently. `kind` and `size` describe the
    wanted entry or, if there is none, the current one. `inode` and `version` identify the current entry. `is_permanent`
    means that it cannot be recovered afterward. A step with a `problem` is not carried out, or has failed.
    """

    path: Path
    action: str
    kind: int
    size: int = 0
    phase: int = 0
    inode: int = 0
    version: int = 0
    is_permanent: bool = False
    problem: str = ""
    is_inspected: bool = False
    is_done: bool = False
    number: int = 0

    @property
    def needs_content(self) -> bool:
        """Whether the source must supply chunks for this step."""
        return self.kind == FILE and self.size > 0 and self.action in (CREATE, REPLACE, REPAIR)


class Growth(NamedTuple):
    """What a step adds to the tree's bytes, files, directories and links, and kept bytes. Each can be negative."""

    file_bytes: int = 0
    files: int = 0
    names: int = 0
    kept_bytes: int = 0


class Places(NamedTuple):
    """The paths that a plan restores from and to, without a trailing slash, and what all its commands share.

    `is_checked` says whether the feature level has CheckedRestorePut.
    """

    origin: str
    destination: str
    tree: int
    source: str
    actor: str
    is_checked: bool = False

    def text(self, path: Path) -> str:
        """Returns the full path of an entry at the destination."""
        return self.destination + (path_text(path) if path else "")

    def command(self, step: RestoreStep, wanted: Wanted | None, placement: int = 0) -> Command:
        """Returns the command that carries out a step."""
        if wanted is None:
            return RestoreRemove(
                self.tree, self.text(step.path), step.inode, step.version, step.is_permanent, self.source, self.actor
            )
        return self.put(step, wanted, placement)

    def put(self, step: RestoreStep, wanted: Wanted, placement: int = 0) -> RestorePut:
        """Returns the command for a step that has a wanted entry."""
        is_attributes_only = step.action == ATTRIBUTES
        put = partial(CheckedRestorePut, provenance=wanted.provenance) if self.is_checked else RestorePut
        return put(
            tree=self.tree,
            path=self.text(step.path),
            origin=self.origin + (path_text(step.path) if step.path else ""),
            kind=wanted.kind,
            mode=wanted.mode,
            mtime=wanted.mtime,
            maker=wanted.maker,
            content=wanted.content if wanted.kind == FILE and not is_attributes_only else None,
            digest=wanted.digest,
            target=wanted.target,
            version=wanted.version,
            reference=wanted.reference,
            placement=placement,
            inode=step.inode,
            inode_version=step.version,
            is_attributes_only=is_attributes_only,
            may_destroy=step.is_permanent,
            source=self.source,
            actor=self.actor,
        )


def key_of(path: Path) -> bytes:
    """Returns the stored form of a path."""
    return b"\0".join(path)


def _path_of(key: bytes) -> Path:
    return tuple(key.split(b"\0")) if key else ()


class RestorePlan:
    """The database of one plan. `db` is empty, and only one thread uses it at a time."""

    def __init__(self, db: sqlite3.Connection) -> None:
        self._db = db
        self.unchanged = 0
        """The number of entries that already are as wanted."""
        db.execute(f"CREATE TABLE wanted ({_WANTED}, PRIMARY KEY (path))")
        db.execute(
            f"CREATE TABLE steps ({', '.join(RestoreStep._fields[:-1])}, number INTEGER PRIMARY KEY, "
            f"{', '.join(Growth._fields)})"
        )
        db.execute("CREATE INDEX steps_by_phase ON steps (phase)")
        db.execute("CREATE INDEX steps_by_path ON steps (path)")
        db.execute("CREATE TABLE matching (path, size, depth, ids)")
        db.execute("CREATE TABLE lost (path PRIMARY KEY) WITHOUT ROWID")

    # --- wanted entries ------------------------------------------------------------------------------------------
    def add_wanted(self, entries: Iterable[Wanted]) -> None:
        """Adds entries, in any order."""
        self._db.executemany(
            f"INSERT OR REPLACE INTO wanted VALUES ({','.join('?' * 14)})",
            (
                (
                    key_of(one.path),
                    *one[1:7],
                    *((one.content.depth, one.content.ids) if one.content else (None, None)),
                    *one[8:-1],
                    json.dumps(astuple(one.provenance)),
                )
                for one in entries
            ),
        )

    def all_wanted(self) -> Iterator[Wanted]:
        """Yields the wanted entries in the order of their paths."""
        return map(_wanted, self._db.execute("SELECT * FROM wanted ORDER BY path"))

    def wanted(self, path: Path) -> Wanted | None:
        """Returns the wanted entry at a path, or None."""
        row = self._db.execute("SELECT * FROM wanted WHERE path = ?", (key_of(path),)).fetchone()
        return None if row is None else _wanted(row)

    # --- current files that have the wanted content --------------------------------------------------------------
    def add_matching(self, path: Path, content: Manifest) -> None:
        """Adds a file, so that the node can check whether its chunks exist."""
        self._db.execute(
            "INSERT INTO matching VALUES (?,?,?,?)", (key_of(path), content.size, content.depth, content.ids)
        )

    def matching(self, after: int) -> list[tuple[int, Path, Manifest]]:
        """Returns a page of these files, each with a number for `after`."""
        return [
            (number, _path_of(key), Manifest(*content))
            for number, key, *content in self._db.execute(
                f"SELECT rowid, * FROM matching WHERE rowid > ? ORDER BY rowid LIMIT {PAGE}", (after,)
            )
        ]

    def add_lost(self, paths: Iterable[Path]) -> None:
        """Marks files whose chunks no member has."""
        self._db.executemany("INSERT OR IGNORE INTO lost VALUES (?)", [(key_of(path),) for path in paths])

    def is_lost(self, path: Path) -> bool:
        """Returns whether a file was marked as lost."""
        return self._db.execute("SELECT 1 FROM lost WHERE path = ?", (key_of(path),)).fetchone() is not None

    # --- steps ---------------------------------------------------------------------------------------------------
    def clear(self) -> None:
        """Deletes the result of a comparison."""
        self.unchanged = 0
        for table in ("steps", "matching"):
            self._db.execute(f"DELETE FROM {table}")

    def add_step(self, step: RestoreStep, growth: Growth) -> None:
        """Adds a step, and gives it the next number."""
        self._db.execute(
            f"INSERT INTO steps VALUES ({','.join('?' * (len(step) + len(growth)))})",
            (key_of(step.path), *step[1:-1], None, *growth),
        )

    def update(self, steps: Iterable[RestoreStep]) -> None:
        """Stores the changed action, flags and problem of steps."""
        self._db.executemany(
            "UPDATE steps SET action = ?, is_permanent = ?, problem = ?, is_inspected = ?, is_done = ? "
            "WHERE number = ?",
            [(one.action, one.is_permanent, one.problem, one.is_inspected, one.is_done, one.number) for one in steps],
        )

    def listed(self, after: int, limit: int, only_undone: bool = False) -> list[RestoreStep]:
        """Returns a page of the steps, in the order of their paths. `only_undone` selects problems, LEAVE and OMIT."""
        which = f"(problem != '' OR {_ONLY_LISTED})" if only_undone else "1"
        return [
            _step(row)
            for row in self._db.execute(
                f"SELECT * FROM steps WHERE number > ? AND {which} ORDER BY number LIMIT ?", (after, limit)
            )
        ]

    def runnable(self, after: RestoreStep | None) -> list[tuple[RestoreStep, Wanted | None, Growth]]:
        """Returns the next steps to carry out, all of one phase. Only an empty list means that there are no more."""
        select = f"SELECT * FROM steps INDEXED BY steps_by_phase WHERE problem = '' AND NOT {_ONLY_LISTED} AND"
        phase, number = (after.phase, after.number) if after else (-1, 0)
        rows = self._db.execute(
            f"{select} phase = ? AND number > ? ORDER BY number LIMIT {PAGE}", (phase, number)
        ).fetchall()
        if not rows and (first := self._db.execute(f"{select} phase > ? ORDER BY phase LIMIT 1", (phase,)).fetchone()):
            return self.runnable(_step(first)._replace(number=0))
        steps = [(_step(row), Growth(*row[len(RestoreStep._fields) :])) for row in rows]
        return [(step, None if step.action == REMOVE else self.wanted(step.path), growth) for step, growth in steps]

    def stays_below(self, path: Path) -> bool:
        """Returns whether an entry in this directory is not wanted, but is not removed either."""
        key = key_of(path)
        end = key + b"\1" if path else b"\xff" * (MAX_NAME_BYTES + 1)
        return (
            self._db.execute(
                f"SELECT 1 FROM steps WHERE path > ? AND path < ? AND (action = '{LEAVE}' OR "
                f"(action = '{REMOVE}' AND problem != ''))",
                (key, end),
            ).fetchone()
            is not None
        )

    def is_refused(self, path: Path) -> bool:
        """Returns whether a step at this path, which creates or removes an entry, has a problem."""
        return (
            self._db.execute(
                f"SELECT 1 FROM steps WHERE path = ? AND action IN ('{CREATE}', '{REMOVE}') AND problem != ''",
                (key_of(path),),
            ).fetchone()
            is not None
        )

    def totals(self, only_done: bool = False) -> dict[str, int]:
        """Returns the counts in TOTALS: of the steps that are planned or, with `only_done`, that were carried out."""
        counts = "is_done" if only_done else "problem = ''"
        sums = [
            *(f"{counts} AND action = '{action}'" for action in CHANGES),
            f"action = '{LEAVE}'",
            f"action = '{OMIT}'",
            "problem != ''",
            f"{counts} AND is_permanent",
        ]
        row = self._db.execute(f"SELECT {', '.join(f'total({one})' for one in sums)} FROM steps").fetchone()
        return dict(zip(TOTALS, (*map(int, row), self.unchanged), strict=True))


def _wanted(row: Any) -> Wanted:
    key, kind, mode, mtime, maker, size, digest, depth, ids, *rest, provenance = row
    wanted = Wanted(
        _path_of(key),
        kind,
        mode,
        mtime,
        maker,
        size,
        digest,
        None if ids is None else Manifest(size, depth, ids),
        *rest,
    )
    return wanted._replace(provenance=Provenance.of(json.loads(provenance)))


def _step(row: Any) -> RestoreStep:
    step = RestoreStep(_path_of(row[0]), *row[1 : len(RestoreStep._fields)])
    return step._replace(
        is_permanent=bool(step.is_permanent), is_inspected=bool(step.is_inspected), is_done=bool(step.is_done)
    )
