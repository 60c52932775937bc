"""The lasting record of what no restore may return: erased files, and those that were taken from the wrong partner.

Requires feature level 16. A row never expires, because a backup can be of any age. It names its tree by the *origin*
(identity/restored_trees.py), so it outlives the renaming, removal and restore of a user or folder.

An entry of a snapshot or a history is *excluded* in two cases.

1. It is a recorded version, under whatever name. An erased version is also recognized in another tree.
2. It is from before the row, the tree no longer has its version, and one of these applies:

   - It has the recorded content, and the recorded path or mtime. A restored file keeps these, but not its version.
   - It is at or below an erased path, or is or is below an erased inode. These are older versions, and the files
     that an erased directory once had.

A recall thus excludes only the content that it has hidden. Earlier files at that path belonged to the partner.
"""

from __future__ import annotations

from raftmft.core.command import RELEASE_0_7
from raftmft.core.recalls.tables import CONTENT_KEY, EXCLUDE, origin_sql
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import State


class Exclusions:
    """Writes and reads the record. Paths are relative to their tree, in the form of `path_text` and `kept.path`.

    Each `add_` method writes one row, and does nothing below feature level 16. Call it before the deletion.
    """

    def __init__(self, state: State, settings: ClusterSettings) -> None:
        self._state = state
        self._settings = settings

    def add_inode(self, inode: int, path: str, *, is_erased: bool) -> None:
        """Excludes the file, link or directory that is at `path`."""
        self._add(
            f"SELECT {origin_sql('uid')}, ?, {CONTENT_KEY}, version, id, mtime, ?, ? FROM inodes WHERE id = ?",
            path,
            self._state.now_ms,
            is_erased,
            inode,
        )

    def add_kept(self, version: int, *, is_erased: bool) -> None:
        """Excludes a previous version or an entry of the trash."""
        self._add(
            f"SELECT {origin_sql('kept.tree')}, path, {CONTENT_KEY}, version, 0, mtime, ?, ? FROM kept "
            "WHERE version = ?",
            self._state.now_ms,
            is_erased,
            version,
        )

    def add_erased_path(self, tree: int, path: str) -> None:
        """Excludes all that has been at or below a path until now, even if only backups still have it."""
        self._add(f"VALUES ({origin_sql('?1')}, ?2, '', 0, -1, 0, ?3, 1)", tree, path, self._state.now_ms)

    def _add(self, select: str, *values: object) -> None:
        if self._settings.level >= RELEASE_0_7:
            self._state.db.execute(EXCLUDE.format(select), values)
