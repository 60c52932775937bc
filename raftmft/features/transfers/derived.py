"""Lets a search find a transfer by the later names of its file, and by those of the files that were made from it.

One archive can have more names than a whole search block (blocks.py), and they can arrive at any time. They are
therefore appended to *parts* of bounded size that belong to the transfer's block, and no block is built again for them.
Each line of a part refers to the step that put a file at this name. That step may have been given to another transfer
since, so `locations` checks it.
"""

from __future__ import annotations

import sqlite3
import struct
from collections import defaultdict
from collections.abc import Iterable, Iterator

from raftmft.features.transfers.globs import NAMES, PATHS, NamePattern, lines_of
from raftmft.features.transfers.indexing.steps import ARRIVALS

PART_LINES = 1024
PRUNED_PARTS = 64
_MAX_PARTS = 1 << 24
_STEP = struct.Struct("=QQ")
_Line = tuple[tuple[int, ...], str]
"""The owner and number of a step, and a name or path."""


def add(db: sqlite3.Connection, arrivals: Iterable[tuple[int, int, str]], block_records: int) -> None:
    """Appends the (owner, number, location) of steps."""
    added: dict[tuple[int, int], list[_Line]] = defaultdict(list)
    for owner, no, location in arrivals:
        for field in (NAMES, PATHS):
            added[_ids(owner // block_records, field)] += [((owner, no), line) for line in lines_of(location, field)]
    for ids, new in added.items():
        part, *last = db.execute(
            "SELECT * FROM derived WHERE id BETWEEN ? AND ? ORDER BY id DESC LIMIT 1", ids
        ).fetchone() or (ids[0], b"", "\n")
        lines = [*_decode(*last), *new]
        for first in range(0, len(lines), PART_LINES):
            _store(db, part + first // PART_LINES, lines[first : first + PART_LINES])


def find(db: sqlite3.Connection, block: int, pattern: NamePattern) -> dict[int, list[int]]:
    """Returns the numbers of the matching steps for each transfer of a block that has any."""
    found = defaultdict(list)
    for steps, text in db.execute(
        "SELECT steps, text FROM derived WHERE id BETWEEN ? AND ?", _ids(block, pattern.field)
    ):
        for line in pattern.line_numbers(text, 0, len(text) - 1):
            owner, no = _STEP.unpack_from(steps, line * _STEP.size)
            found[owner].append(no)
    return found


def locations(db: sqlite3.Connection, owner: int, steps: Iterable[int]) -> Iterator[str]:
    """Yields the distinct locations of those of the steps that belong to a transfer."""
    seen = set()
    for no in steps:
        for what, location in db.execute("SELECT what, location FROM steps WHERE owner = ? AND no = ?", (owner, no)):
            if what in ARRIVALS and location not in seen:
                seen.add(location)
                yield location


def prune(db: sqlite3.Connection, key: int, block_records: int, cursor: int) -> int | None:
    """Deletes the names of the transfers before a key from some parts. Returns the next cursor, or None at the end."""
    parts = db.execute(
        "SELECT * FROM derived WHERE id BETWEEN ? AND ? LIMIT ?",
        (cursor, _ids(key // block_records, PATHS)[1], PRUNED_PARTS),
    ).fetchall()
    for part, steps, text in parts:
        _store(db, part, [(step, line) for step, line in _decode(steps, text) if step[0] >= key])
    return parts[-1][0] + 1 if len(parts) == PRUNED_PARTS else None


def _ids(block: int, field: int) -> tuple[int, int]:
    first = (2 * block + field) * _MAX_PARTS
    return first, first + _MAX_PARTS - 1


def _decode(steps: bytes, text: str) -> Iterator[_Line]:
    return zip(_STEP.iter_unpack(steps), text.split("\n")[1:-1], strict=True)


def _store(db: sqlite3.Connection, part: int, lines: list[_Line]) -> None:
    db.execute("DELETE FROM derived WHERE id = ?", (part,))
    if lines:
        db.execute(
            "INSERT INTO derived VALUES (?,?,?)",
            (part, b"".join(_STEP.pack(*step) for step, _ in lines), "\n".join(["", *(line for _, line in lines), ""])),
        )
