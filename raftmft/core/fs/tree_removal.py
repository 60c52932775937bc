"""Empties a large home or folder in bounded steps before it is removed. Requires feature level 7.

Each step works through the entries of the root in order. Within a directory, it deletes the files and links, and moves
the subdirectories up into the root as "removed-...". Every step therefore makes progress, however deep the tree is, and
if the removal is stopped, clients can still reach what is left.
"""

from __future__ import annotations

from itertools import count

from raftmft.core.fs.namespace import DIRECTORY, FILE, Namespace
from raftmft.core.fs.partials import Partials
from raftmft.core.identity.access.permissions import charge
from raftmft.core.state import State

NAMES_AT_ONCE = 1000


class TreeRemoval:
    """Empties a tree. The caller must have checked that it may be removed, and must have revoked all access to it."""

    def __init__(self, state: State, namespace: Namespace, partials: Partials) -> None:
        self._state = state
        self._namespace = namespace
        self._partials = partials

    def step(self, root: int) -> bool:
        """Deletes about NAMES_AT_ONCE names, versions or trash entries. Returns whether the tree is then empty."""
        tree = self._namespace.tree_of(root)
        left = NAMES_AT_ONCE
        while left > 0:
            if not (first := self._names(root, 1)):
                return self._namespace.removed_trees.discard_kept(tree, left)
            name, inode, kind = first[0]
            inside = self._names(inode, left) if kind == DIRECTORY else []
            for entry in inside:
                self._take_out(tree, root, inode, *entry)
            if len(inside) < left:
                self._delete(tree, root, name, inode, kind)
            left -= len(inside) + 1
        return False

    def move_up(self, root: int, parent: int, name: bytes, inode: int) -> None:
        """Moves a directory that is about to be removed into `root`, under a free name."""
        # The name includes the Raft index, so that a user cannot create a long run of colliding names in advance.
        free = next(
            one
            for one in (b"removed-%d-%d" % (self._state.index, number) for number in count(inode))
            if self._namespace.lookup(root, one) is None
        )
        self._state.db.execute(
            "UPDATE dentries SET parent = ?, name = ? WHERE parent = ? AND name = ?", (root, free, parent, name)
        )

    def _names(self, parent: int, limit: int) -> list[tuple[bytes, int, int]]:
        return self._state.db.execute(
            "SELECT name, inode, kind FROM dentries WHERE parent = ? ORDER BY name LIMIT ?", (parent, limit)
        ).fetchall()

    def _take_out(self, tree: int, root: int, parent: int, name: bytes, inode: int, kind: int) -> None:
        if kind == DIRECTORY:
            self.move_up(root, parent, name, inode)
        else:
            self._delete(tree, parent, name, inode, kind)

    def _delete(self, tree: int, parent: int, name: bytes, inode: int, kind: int) -> None:
        db = self._state.db
        db.execute("DELETE FROM dentries WHERE parent = ? AND name = ?", (parent, name))
        names, size = db.execute("SELECT nlink, size FROM inodes WHERE id = ?", (inode,)).fetchone()
        if names > 1:
            db.execute("UPDATE inodes SET nlink = nlink - 1 WHERE id = ?", (inode,))
            return
        if kind == DIRECTORY:
            self._partials.drop_all(parent=inode)
        elif kind == FILE:
            charge(self._state, tree, files=-1, file_bytes=-size)
            db.execute("DELETE FROM ages WHERE file = ?", (inode,))
        db.execute("DELETE FROM inodes WHERE id = ?", (inode,))
