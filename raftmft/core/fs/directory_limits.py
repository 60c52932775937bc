"""Limits the number of directories and links in a home or folder. Requires feature level 7.

Directories and links do not count toward a byte quota, but each is a row in the memory and on the disk of every member.
The limit covers directories, symbolic links, and every name of a file except its first.

SQL triggers on `inodes` (tables.py) maintain the counts, so that no handler can omit the update. Inodes that were
created before level 7 are counted by a scan in bounded steps, in ID order. The triggers ignore inodes that the scan has
not reached yet.
"""

from __future__ import annotations

from raftmft.core.command import RELEASE_0_4, SAFE_TRASH
from raftmft.core.identity.access.catalog import Catalog
from raftmft.core.identity.access.fields import FOLDER, USER
from raftmft.core.option_store import Options
from raftmft.core.options import DIRECTORIES_KEY
from raftmft.core.outcome import Code
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import Refuse, State

SCAN_AT_ONCE = 50_000
_SCANNED = 1 << 62


class DirectoryLimits:
    """Reads the counts and enforces the limit. Below feature level 7, nothing is counted or limited."""

    def __init__(self, state: State, settings: ClusterSettings, options: Options, catalog: Catalog) -> None:
        self._state = state
        self._settings = settings
        self._options = options
        self._catalog = catalog

    def count(self, tree: int) -> int:
        """Returns the number of directories and links in a tree, excluding its root."""
        if self._settings.level < SAFE_TRASH:
            return 0
        row = self._state.db.execute("SELECT names FROM directory_counts WHERE tree = ?", (tree,)).fetchone()
        return max(0, row[0] - 1) if row else 0

    def check(self, tree: int, more: int = 1) -> None:
        """Raises Refuse(QUOTA) if `more` additional directories or links would exceed the tree's limit."""
        if self._settings.level < SAFE_TRASH or not more:
            return
        kind, query = (
            (USER, "SELECT name FROM users WHERE uid = ?")
            if tree > 0
            else (FOLDER, "SELECT name FROM folders WHERE id = ?")
        )
        (name,) = self._state.db.execute(query, (tree,)).fetchone()
        limit = self._catalog.terms(kind, name).get("max_directories") or self._options.get(DIRECTORIES_KEY)
        if 0 < limit < self.count(tree) + more:
            free = max(0, limit - self.count(tree))
            amounts = f": {more} needed, {free} free" if self._settings.level >= RELEASE_0_4 else ""
            raise Refuse(
                Code.QUOTA, f"the limit of {limit} directories and links is reached{amounts}; remove some first"
            )

    def forget(self, tree: int) -> None:
        """Deletes the count of a tree that was removed."""
        if self._settings.level >= SAFE_TRASH:
            self._state.db.execute("DELETE FROM directory_counts WHERE tree = ?", (tree,))

    def scan(self) -> bool:
        """Counts the next SCAN_AT_ONCE or so inodes that the scan has not reached. Returns whether more are left."""
        if self._settings.level < SAFE_TRASH:
            return False
        db = self._state.db
        (after,) = db.execute("SELECT inode FROM directory_scan").fetchone()
        if after == _SCANNED:
            return False
        (last,) = db.execute(
            "SELECT id FROM inodes WHERE id > ? ORDER BY id LIMIT 1 OFFSET ?", (after, SCAN_AT_ONCE)
        ).fetchone() or (_SCANNED,)
        db.execute(
            "INSERT INTO directory_counts SELECT uid, sum(nlink - (kind = 1)) FROM inodes WHERE id > ? AND "
            "id <= ? AND nlink > (kind = 1) GROUP BY uid "
            "ON CONFLICT (tree) DO UPDATE SET names = names + excluded.names",
            (after, last),
        )
        db.execute("UPDATE directory_scan SET inode = ?", (last,))
        return bool(last != _SCANNED)
