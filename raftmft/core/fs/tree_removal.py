"""Removes a home or folder. From feature level 7, a large one is first emptied in bounded steps.

Each step deletes the first entries of the tree, depth first, and puts the files into the trash under their paths. A
directory that is too deep to have a path is moved up into the root as "removed-...". Every step therefore makes
progress, however deep the tree is, and if the removal is stopped, clients can still reach what is left. Below feature
level 16, every subdirectory is moved up, and nothing is kept.
"""

from __future__ import annotations

from contextlib import closing
from itertools import count, takewhile

from raftmft.core.command import Path
from raftmft.core.fs.namespace import DIRECTORY, FILE, Namespace
from raftmft.core.fs.partials import Partials
from raftmft.core.identity.access.permissions import charge
from raftmft.core.names import MAX_PATH_BYTES, path_text
from raftmft.core.state import State

NAMES_AT_ONCE = 250
_NAMES_AT_ONCE_BELOW_16 = 1000
_NAMES = "SELECT name, inode, kind FROM dentries WHERE parent = ? ORDER BY name LIMIT ?"


class TreeRemoval:
    """Removes trees. Before a step, the caller must check that the tree may be removed, and revoke access to it."""

    def __init__(self, state: State, namespace: Namespace, partials: Partials) -> None:
        self._state = state
        self._namespace = namespace
        self._partials = partials
        self._removed_trees = namespace.removed_trees

    def remove(self, root: int) -> None:
        """Removes a tree with everything in it. Raises Protected."""
        self._removed_trees.check_removal(root)
        db = self._state.db
        tree = self._namespace.tree_of(root)
        while self._removed_trees.policies.is_level_16 and not self.step(root):
            pass
        self._removed_trees.forget(tree)
        inodes = db.execute(
            "WITH RECURSIVE tree(id) AS (SELECT ? UNION ALL SELECT d.inode FROM tree JOIN dentries d "
            "ON d.parent = tree.id) SELECT id FROM tree",
            (root,),
        ).fetchall()
        for table, column in (("inodes", "id"), ("dentries", "parent"), ("partials", "parent")):
            db.executemany(f"DELETE FROM {table} WHERE {column} = ?", inodes)
        self._namespace.directories.forget(tree)

    def step(self, root: int) -> bool:
        """Deletes about NAMES_AT_ONCE names. Returns whether the tree is then empty."""
        tree = self._namespace.tree_of(root)
        if not self._removed_trees.policies.is_level_16:
            return self._step_without_trash(tree, root)
        left = NAMES_AT_ONCE
        stack: list[tuple[int, Path, int]] = [(root, (), 0)]  # each directory, its path, and the path's length
        while left > 0:
            directory, path, path_bytes = stack[-1]
            if entries := self._before_first_directory(directory, left):
                self._delete_files(tree, directory, path_text(path).rstrip("/"), entries)
                left -= len(entries)
            elif first := self._names(directory, 1):
                name, inode, _ = first[0]
                if path_bytes < MAX_PATH_BYTES:
                    stack.append((inode, (*path, name), path_bytes + 1 + len(name)))
                else:
                    self.move_up(root, directory, name, inode)
                    left -= 1
            elif directory == root:
                return True
            else:
                stack.pop()
                self._delete(tree, stack[-1][0], path[-1], directory, DIRECTORY)
                left -= 1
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

    def _before_first_directory(self, parent: int, limit: int) -> list[tuple[bytes, int, int]]:
        with closing(self._state.db.execute(_NAMES, (parent, limit))) as entries:
            return list(takewhile(lambda entry: entry[2] != DIRECTORY, entries))

    def _delete_files(self, tree: int, parent: int, directory: str, entries: list[tuple[bytes, int, int]]) -> None:
        """Deletes files and symbolic links. Each name of a file gets its own entry in the trash."""
        paths: dict[int, str] = {}
        for name, inode, kind in entries:
            if inode in paths:
                self._removed_trees.keep(tree, [(inode, paths[inode])])
            if kind == FILE:
                paths[inode] = directory + path_text((name,))
        self._removed_trees.keep(tree, list(paths.items()))
        for entry in entries:
            self._delete(tree, parent, *entry)

    def _step_without_trash(self, tree: int, root: int) -> bool:
        left = _NAMES_AT_ONCE_BELOW_16
        while left > 0:
            if not (first := self._names(root, 1)):
                return self._removed_trees.discard_kept(tree, left)
            name, inode, kind = first[0]
            inside = self._names(inode, left) if kind == DIRECTORY else []
            for entry in inside:
                self._take_out(tree, root, inode, *entry)
            if len(inside) < left:
                self._delete(tree, root, name, inode, kind)
            left -= len(inside) + 1
        return False

    def _names(self, parent: int, limit: int) -> list[tuple[bytes, int, int]]:
        return self._state.db.execute(_NAMES, (parent, limit)).fetchall()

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
