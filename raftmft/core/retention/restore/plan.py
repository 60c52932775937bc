"""The plan of a restore: its wanted entries and its steps, in a temporary database, so that its size is not limited by
memory.

A path is stored as its names joined by NUL bytes. In that order, a directory is followed by everything below it.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

from raftmft.core.command import Command, Path
from raftmft.core.fs.namespace import FILE
from raftmft.core.manifest import Manifest
from raftmft.core.names import MAX_NAME_BYTES, path_text
from raftmft.core.retention.commands import RestorePut, RestoreRemove
from raftmft.core.retention.restore.entries import Wanted

CREATE, REPLACE, ATTRIBUTES, REMOVE, LEAVE = ACTIONS = ("create", "replace", "attributes", "remove", "leave")
"""What a step does. LEAVE lists an entry that is newer than the requested time and stays."""
PAGE = 1000
_WANTED = "path, kind, mode, mtime, maker, size, digest, depth, ids, target, version, reference, fingerprint"


class Step(NamedTuple):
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


class Growth(NamedTuple):
    """What a step adds to the tree's bytes, files, directories and links, and kept bytes. Each can be negative."""

    file_bytes: int = 0
    files: int = 0
    names: int = 0
    kept_bytes: int = 0


class Places(NamedTuple):
    """The paths that a plan restores from and to, without a trailing slash, and what all its commands share."""

    origin: str
    destination: str
    tree: int
    source: str
    actor: str

    def text(self, path: Path) -> str:
        """Returns the full path of an entry at the destination."""
        return self.destination + (path_text(path) if path else "")

    def command(self, step: Step, wanted: Wanted | None, placement: int = 0) -> Command:
        """Returns the command that carries out a step."""
        if wanted is None:
            return RestoreRemove(self.tree, self.text(step.path), step.inode, step.version, step.is_permanent,
                                 self.source, self.actor)
        return self.put(step, wanted, placement)

    def put(self, step: Step, wanted: Wanted, placement: int = 0) -> RestorePut:
        """Returns the command for a step that has a wanted entry."""
        is_attributes_only = step.action == ATTRIBUTES
        return RestorePut(
            tree=self.tree, path=self.text(step.path), origin=self.origin + (path_text(step.path) if step.path else ""),
            kind=wanted.kind, mode=wanted.mode, mtime=wanted.mtime, maker=wanted.maker,
            content=wanted.content if wanted.kind == FILE and not is_attributes_only else None, digest=wanted.digest,
            target=wanted.target, version=wanted.version, reference=wanted.reference, placement=placement,
            inode=step.inode, inode_version=step.version, is_attributes_only=is_attributes_only,
            may_destroy=step.is_permanent, source=self.source, actor=self.actor)


def key_of(path: Path) -> bytes:
    """Returns the stored form of a path."""
    return b"\0".join(path)


def _path_of(key: bytes) -> Path:
    return tuple(key.split(b"\0")) if key else ()


class Plan:
    """The database of one plan. `db` is empty, and only one thread uses it at a time."""

    def __init__(self, db: sqlite3.Connection) -> None:
        self._db = db
        self.unchanged = 0
        """The number of entries that already are as wanted."""
        db.execute(f"CREATE TABLE wanted ({_WANTED}, PRIMARY KEY (path))")
        db.execute(f"CREATE TABLE steps ({', '.join(Step._fields[:-1])}, number INTEGER PRIMARY KEY, "
                   f"{', '.join(Growth._fields)})")
        db.execute("CREATE INDEX steps_by_phase ON steps (phase)")
        db.execute("CREATE INDEX steps_by_path ON steps (path)")

    # --- wanted entries ------------------------------------------------------------------------------------------
    def add_wanted(self, entries: Iterable[Wanted]) -> None:
        """Adds entries, in any order."""
        self._db.executemany(f"INSERT OR REPLACE INTO wanted VALUES ({','.join('?' * 13)})", (
            (key_of(one.path), *one[1:7], *((one.content.depth, one.content.ids) if one.content else (None, None)),
             *one[8:]) for one in entries))

    def all_wanted(self) -> Iterator[Wanted]:
        """Yields the wanted entries in the order of their paths."""
        return map(_wanted, self._db.execute("SELECT * FROM wanted ORDER BY path"))

    def wanted(self, path: Path) -> Wanted | None:
        """Returns the wanted entry at a path, or None."""
        row = self._db.execute("SELECT * FROM wanted WHERE path = ?", (key_of(path),)).fetchone()
        return None if row is None else _wanted(row)

    # --- steps ---------------------------------------------------------------------------------------------------
    def add_step(self, step: Step, growth: Growth) -> None:
        """Adds a step, and gives it the next number."""
        self._db.execute(f"INSERT INTO steps VALUES ({','.join('?' * (len(step) + len(growth)))})",
                         (key_of(step.path), *step[1:-1], None, *growth))

    def update(self, steps: Iterable[Step]) -> None:
        """Stores the changed action, flags and problem of steps."""
        self._db.executemany(
            "UPDATE steps SET action = ?, is_permanent = ?, problem = ?, is_inspected = ?, is_done = ? "
            "WHERE number = ?",
            [(one.action, one.is_permanent, one.problem, one.is_inspected, one.is_done, one.number) for one in steps])

    def listed(self, after: int, limit: int) -> list[Step]:
        """Returns a page of all steps, in the order of their numbers, which is that of their paths."""
        return [_step(row) for row in self._db.execute(
            "SELECT * FROM steps WHERE number > ? ORDER BY number LIMIT ?", (after, limit))]

    def runnable(self, after: Step | None) -> list[tuple[Step, Wanted | None, Growth]]:
        """Returns the next steps to carry out, all of one phase. Only an empty list means that there are no more."""
        select = f"SELECT * FROM steps INDEXED BY steps_by_phase WHERE problem = '' AND action != '{LEAVE}' AND"
        phase, number = (after.phase, after.number) if after else (-1, 0)
        rows = self._db.execute(f"{select} phase = ? AND number > ? ORDER BY number LIMIT {PAGE}",
                                (phase, number)).fetchall()
        if not rows and (first := self._db.execute(f"{select} phase > ? ORDER BY phase LIMIT 1", (phase,)).fetchone()):
            return self.runnable(_step(first)._replace(number=0))
        steps = [(_step(row), Growth(*row[len(Step._fields):])) for row in rows]
        return [(step, None if step.action == REMOVE else self.wanted(step.path), growth) for step, growth in steps]

    def stays_below(self, path: Path) -> bool:
        """Returns whether an entry in this directory is not wanted, but is not removed either."""
        key = key_of(path)
        end = key + b"\1" if path else b"\xff" * (MAX_NAME_BYTES + 1)
        return self._db.execute(f"SELECT 1 FROM steps WHERE path > ? AND path < ? AND (action = '{LEAVE}' OR "
                                f"(action = '{REMOVE}' AND problem != ''))", (key, end)).fetchone() is not None

    def is_refused(self, path: Path) -> bool:
        """Returns whether a step at this path, which creates or removes an entry, has a problem."""
        return self._db.execute(f"SELECT 1 FROM steps WHERE path = ? AND action IN ('{CREATE}', '{REMOVE}') AND "
                                "problem != ''", (key_of(path),)).fetchone() is not None

    def totals(self) -> dict[str, int]:
        """Returns the number of steps without a problem for each action, and "unchanged", "problems", "permanent"."""
        sums = [*(f"problem = '' AND action = '{action}'" for action in ACTIONS), "problem != ''",
                "problem = '' AND is_permanent"]
        row = self._db.execute(f"SELECT {', '.join(f'total({one})' for one in sums)} FROM steps").fetchone()
        return dict(zip((*ACTIONS, "problems", "permanent"), map(int, row), strict=True), unchanged=self.unchanged)


def _wanted(row: Any) -> Wanted:
    key, kind, mode, mtime, maker, size, digest, depth, ids, *rest = row
    return Wanted(_path_of(key), kind, mode, mtime, maker, size, digest,
                  None if ids is None else Manifest(size, depth, ids), *rest)


def _step(row: Any) -> Step:
    return Step(_path_of(row[0]), *row[1 : len(Step._fields)])
