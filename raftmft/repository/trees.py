"""Reads homes, shared folders and their files from the state in a snapshot."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from raftmft.core.erasure.exclusions import content_key
from raftmft.core.identity.access.divisions import GRANTS_QUERY, Division
from raftmft.core.machine.database import APPLICATION_ID, FORMAT_VERSION
from raftmft.core.manifest import Manifest
from raftmft.core.names import path_text
from raftmft.core.retention.commands import Provenance
from raftmft.core.retention.enforcement.removed_trees import IS_REMOVED
from raftmft.core.sqlite_errors import failure
from raftmft.core.state import State
from raftmft.repository.errors import ObjectDamaged

DIRECTORY = 0
FILE = 1
LINK = 2
FOLDER_MARK = ":"
PAGE = 1000

_COLUMNS = "i.id, i.kind, mode, gid, atime, mtime, nlink, version, digest, target, size, depth, ids"
_IS_PLAIN_FILE = f"i.kind = {FILE} AND nlink = 1"
_OF_EVENTS = (("events", "id", "1"), ("event_results", "event", "1"), ("event_files", "event", "NOT is_private"))
_EVENT_FILES = """SELECT event, json_extract(facts, '$.file') AS location, file_version,
    json_extract(facts, '$.time') / 1000, coalesce(json_extract(facts, '$.digest'), ''), size, depth, ids
    FROM ({rows}) t WHERE size > 0 AND event IN (SELECT id FROM events WHERE state != 'done') AND NOT EXISTS
    (SELECT 1 FROM inodes i WHERE i.id = t.file AND i.ids = t.ids AND i.size = t.size AND nlink > 0)
    GROUP BY event, location, file_version"""

Names = tuple[bytes, ...]


class Tree(NamedTuple):
    """A user's home or a shared folder. `id` is the user's uid or the folder's negative id, and `root` is an inode."""

    name: str
    is_folder: bool
    id: int
    root: int

    @property
    def label(self) -> str:
        """The first component of an administrator's path: USER or :FOLDER."""
        return FOLDER_MARK + self.name if self.is_folder else self.name


class TreeEntry(NamedTuple):
    """A directory, file or symbolic link. `path` is relative to the root of its tree, and times are in seconds.

    `maker` is the uid of the user who created it. `digest` is the BLAKE3 of a file in hexadecimal, or "" if the cluster
    did not record one. Entries with the same `inode` are hard links.
    """

    path: Names
    inode: int
    kind: int
    mode: int
    maker: int
    atime: int
    mtime: int
    nlink: int
    version: int
    digest: str
    target: bytes
    manifest: Manifest


class KeptFile(NamedTuple):
    """A previous version or an entry of the trash. `path` is escaped as in the audit log and begins with a slash.

    `time_ms` is when it had that path.
    """

    path: str
    version: int
    is_trash: bool
    mode: int
    mtime: int
    digest: str
    manifest: Manifest
    time_ms: int

    @property
    def location(self) -> str:
        """The path of an event's file without the event's number."""
        return "/" + self.path.split("/", 2)[-1]


class StateTrees:
    """A state file from `load_state` and `raise_in_place` (core/machine/old_state.py), opened read-only.

    It must not change while it is open. Methods raise ObjectDamaged. Any thread may call them, but only one at a
    time.
    """

    def __init__(self, path: Path) -> None:
        self.db = sqlite3.connect(f"{path.absolute().as_uri()}?immutable=1", uri=True, check_same_thread=False)
        try:
            ((application, version),) = self._rows("SELECT * FROM pragma_application_id, pragma_user_version")
            if (application, version) != (APPLICATION_ID, FORMAT_VERSION):
                raise ObjectDamaged(
                    f"the state in this snapshot has format {version}, but this version supports "
                    f"format {FORMAT_VERSION}: use the version that wrote it"
                )
        except BaseException:
            self.db.close()
            raise

    def close(self) -> None:
        """Closes the file."""
        self.db.close()

    def sealed_vault(self) -> bytes:
        """Returns the vault, which is sealed with the cluster key, or b"" if there is none."""
        rows = self._rows("SELECT value FROM settings WHERE key = 'sealed_vault'")
        return bytes(rows[0][0]) if rows else b""

    def trees(self) -> list[Tree]:
        """Returns all homes and then all shared folders, each sorted by name."""
        homes = self._rows("SELECT name, uid, home FROM users ORDER BY name")
        folders = self._rows("SELECT name, id FROM folders ORDER BY name")
        return [Tree(name, False, uid, home) for name, uid, home in homes] + [
            Tree(name, True, number, number) for name, number in folders
        ]

    def removed_trees(self) -> list[Tree]:
        """Returns the homes and folders of which only the trash is left. Each is named by its address."""
        rows = self._rows(f"SELECT path, tree FROM policies WHERE {IS_REMOVED} ORDER BY path")
        return [Tree(path[1:].removeprefix(FOLDER_MARK), tree < 0, tree, 0) for path, tree in rows]

    def tree(self, label: str) -> Tree | None:
        """Returns the home USER or the shared folder :FOLDER, or None if there is none."""
        return next((tree for tree in self.trees() if tree.label == label), None)

    def trees_with(self, versions: Iterable[int]) -> set[int]:
        """Returns the ids of the trees that have any of these versions."""
        query = (
            "SELECT uid FROM inodes WHERE version = ?1 AND version > 0 UNION SELECT tree FROM kept WHERE version = ?1"
        )
        return {tree for version in versions for (tree,) in self._rows(query, version)}

    def division(self, tree: Tree) -> Division:
        """Returns the granted subdirectories of a tree."""
        return Division(self._rows(GRANTS_QUERY, tree.name) if tree.is_folder else ())

    def lookup(self, tree: Tree, path: Sequence[bytes] = ()) -> TreeEntry | None:
        """Returns the entry at a path in a tree, or None. Symbolic links are not followed."""
        inode = tree.root
        for name in path:
            rows = self._rows("SELECT inode FROM dentries WHERE parent = ? AND name = ?", inode, name)
            if not rows:
                return None
            ((inode,),) = rows
        rows = self._rows(f"SELECT {_COLUMNS} FROM inodes i WHERE id = ?", inode)
        return _entry(tuple(path), rows[0]) if rows else None

    def children(self, directory: TreeEntry, *, plain_files: bool = True) -> Iterator[TreeEntry]:
        """Yields the entries of a directory, sorted by name. `plain_files` are the files that have only one name."""
        for row in self._listing(directory, _COLUMNS, "1" if plain_files else f"NOT ({_IS_PLAIN_FILE})"):
            yield _entry((*directory.path, row[-1]), row)

    def plain_files(self, directory: TreeEntry) -> Iterator[Any]:
        """Yields (mode, atime, mtime, digest, size, depth, ids, version, name), which is quicker than `children`."""
        return self._listing(directory, "mode, atime, mtime, digest, size, depth, ids, version", _IS_PLAIN_FILE)

    def walk(self, top: TreeEntry, *, plain_files: bool = True) -> Iterator[TreeEntry]:
        """Yields `top` and everything below it, depth first, with each directory before its entries."""
        levels = [iter([top])]
        above: list[int | None] = [None]
        while levels:
            entry = next(levels[-1], None)
            if entry is None:
                levels.pop()
                above.pop()
                continue
            yield entry
            if entry.kind == DIRECTORY:
                if entry.inode in above:
                    raise ObjectDamaged(
                        "the state in this snapshot has a directory that contains itself; choose another snapshot"
                    )
                levels.append(self.children(entry, plain_files=plain_files))
                above.append(entry.inode)

    def identified(self, tree: Tree, top: TreeEntry, origin: int) -> Iterator[tuple[TreeEntry, Provenance]]:
        """Like `walk`, with the provenance of each entry."""
        time_ms = State(self.db).now_ms
        inodes = [above.inode for depth in range(len(top.path)) if (above := self.lookup(tree, top.path[:depth]))]
        for entry in self.walk(top):
            inodes[len(entry.path) :] = [entry.inode]
            content = content_key(entry.digest, entry.manifest) if entry.kind == FILE else ""
            size = entry.manifest.size if entry.kind == FILE else 0
            path = path_text(entry.path)
            yield entry, Provenance(origin, path, time_ms, tuple(inodes), entry.version, content, size, entry.mtime)

    def kept(self, tree: Tree) -> Iterator[KeptFile]:
        """Yields the previous versions and the trash of a tree."""
        after = -1 << 63
        while rows := self._rows(
            "SELECT path, version, time_ms, file, mode, mtime, digest, size, depth, ids FROM kept "
            f"WHERE tree = ? AND version > ? ORDER BY version LIMIT {PAGE}",
            tree.id,
            after,
        ):
            for path, after, time_ms, file, mode, mtime, digest, *content in rows:
                yield KeptFile(path, after, file == 0, mode, mtime, digest, Manifest(*content), time_ms - 1)

    def event_files(self) -> Iterator[KeptFile]:
        """Yields the content of unfinished events that no current file has, with paths like /EVENT/USER/path.

        No backup has the content of private results.
        """
        selects = [
            f"SELECT {event} AS event, facts, file, file_version, size, depth, ids FROM {table} WHERE {condition}"
            for table, event, condition in _OF_EVENTS
        ]
        query = _EVENT_FILES.format(rows=" UNION ALL ".join(selects))
        for event, location, version, time, digest, *content in self._rows(query):
            yield KeptFile(f"/{event}{location}", version, False, 0o600, time, digest, Manifest(*content), 1000 * time)

    def _listing(self, directory: TreeEntry, columns: str, condition: str) -> Iterator[Any]:
        after = b""
        while True:
            rows = self._rows(
                f"SELECT {columns}, d.name FROM dentries d CROSS JOIN inodes i ON i.id = d.inode "
                f"WHERE d.parent = ? AND d.name > ? AND {condition} ORDER BY d.name LIMIT {PAGE}",
                directory.inode,
                after,
            )
            if not all(is_name(row[-1]) for row in rows):
                raise ObjectDamaged("the state in this snapshot contains an invalid file name; choose another snapshot")
            yield from rows
            if len(rows) < PAGE:
                return
            after = rows[-1][-1]

    def _rows(self, sql: str, *parameters: object) -> list[Any]:
        try:
            return self.db.execute(sql, parameters).fetchall()
        except sqlite3.Error as error:
            raise failure(error, "the state in this snapshot", ObjectDamaged, "choose another snapshot") from None


def is_name(name: object) -> bool:
    """Returns whether this can be the name of a directory entry, and thus cannot lead out of its directory."""
    return isinstance(name, bytes) and name not in (b"", b".", b"..") and b"/" not in name and b"\0" not in name


def _entry(path: Names, row: Any) -> TreeEntry:
    return TreeEntry._make((path, *row[:10], Manifest(*row[10:13])))
