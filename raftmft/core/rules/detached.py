"""The facts of requested events, which chained events inherit, and the content and targets of detached ones."""

from __future__ import annotations

import sqlite3
from typing import Any, NamedTuple

from raftmft.core.manifest import Manifest
from raftmft.core.retention.tables import SYNTHETIC_VERSION
from raftmft.core.rules.event import Event
from raftmft.core.rules.registry import Facts

REQUEST = "request"
"""The fact that names the command and its administrator."""
ORIGINAL_TIME = "original_time"
"""A fact of a resend: the time for placeholders."""
COPIES = "copies"
"""A fact of a resend: `ResentFile.copies`."""
CONTENT = "content"
"""A fact of a resend: the version with a detached content."""
DETACHED = -1
"""The inode of a detached event."""


class StoredVersion(NamedTuple):
    """The content of a file, a version or the trash. See fs/content_registry.py for `position`."""

    version: int
    position: int
    tree: int
    maker: int
    mode: int
    digest: str
    content: Manifest


def is_resent(facts: Facts) -> bool:
    """Returns whether a resend has caused an event, directly or through other rules."""
    return ORIGINAL_TIME in facts


def stored(db: sqlite3.Connection, version: int) -> StoredVersion | None:
    """Returns the content with a version number, unless it is gone or pending inspection."""
    row = db.execute(
        "SELECT version, uid, gid, mode, digest, size, depth, ids FROM inodes WHERE version = ?1 AND version > 0 AND "
        f"nlink > 0 UNION ALL SELECT iif({SYNTHETIC_VERSION}, at, version), tree, maker, mode, digest, size, depth, "
        "ids FROM kept WHERE version = ?1",
        (version,),
    ).fetchone()
    return StoredVersion._make((version, *row[:5], Manifest(*row[5:]))) if row else None


def columns_of(db: sqlite3.Connection, facts: Facts) -> tuple[Any, ...]:
    """Returns the columns from `file` to `ids` of a detached event. An empty file needs no stored content."""
    name = facts["file"].split("/")[1]
    (tree,) = db.execute(
        "SELECT id FROM folders WHERE name = ?" if facts["folder"] else "SELECT uid FROM users WHERE name = ?",
        (name.removeprefix(":"),),
    ).fetchone() or (0,)
    if not facts["size"] or (found := stored(db, facts[CONTENT])) is None:
        return DETACHED, facts[CONTENT], tree, 0, 0, b""
    return DETACHED, found.position, tree or found.tree, found.content.size, found.content.depth, found.content.ids


def existing_copy(
    db: sqlite3.Connection, file: Event, parent: int, name: bytes, is_numbered: bool
) -> tuple[bytes, int] | None:
    """Returns the name and the version of a resend's target if that already has the file's content."""
    if not is_resent(file.facts):
        return None
    select = (
        "SELECT name, version FROM {} ON id = inode WHERE {} AND version > 0 AND id != ? AND size = ? AND "
        "(ids = ? OR digest = ?) ORDER BY name"
    )
    same = (file.file, file.size, file.ids, file.facts["digest"] or None)
    rows = db.execute(
        select.format("dentries CROSS JOIN inodes", "parent = ? AND name = ?"), (parent, name, *same)
    ).fetchall()
    for version in file.facts[COPIES] if is_numbered else ():
        rows += [
            row
            for row in db.execute(
                select.format("inodes CROSS JOIN dentries", "version = ? AND +parent = ?"), (version, parent, *same)
            )
            if row[0].startswith((name.rpartition(b".")[0] or name) + b"-")
        ]
    return rows[0] if rows else None
