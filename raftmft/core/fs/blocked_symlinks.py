"""Finds the symbolic links that are blocked (symlinks.py), for administrators. It reads only links, never all files.

Whether a link is blocked depends on who follows it. Each link is therefore tried with all rights, at the mount points
at which users see it, because those determine the meaning of an absolute target.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from raftmft.core.command import Path
from raftmft.core.fs.namespace import VIRTUAL, Namespace
from raftmft.core.fs.symlinks import LEAVES_MOUNT, Blocked
from raftmft.core.identity.access.fields import path_of
from raftmft.core.identity.access.rights import ALL
from raftmft.core.identity.access.views import AccessRule, Mount, View
from raftmft.core.names import path_text, text_of
from raftmft.core.state import Refuse, State

MAX_MOUNT_POINTS = 8
"""The number of different mount points of one directory at which a link is tried."""


class BlockedSymlink(NamedTuple):
    """One name of a blocked link. `path` begins with the tree, and `creator` is None if that user does not exist."""

    id: int
    path: str
    target: str
    creator: str | None
    reason: str


class BlockedSymlinks:
    """Examines the recorded links. Below feature level 13, there are none."""

    def __init__(self, state: State, namespace: Namespace) -> None:
        self._state = state
        self._namespace = namespace

    def examine(self, after: int = 0) -> Iterator[tuple[int, BlockedSymlink | None]]:
        """Yields (ID, finding or None) for each name of each link after the ID `after`, in ID order.

        The state may change between two items, so the caller can let other work run.
        """
        link = after
        while self._namespace.symlinks.are_confined and (
            link := self._state.db.execute("SELECT min(inode) FROM symlinks WHERE inode > ?", (link,)).fetchone()[0]
        ):
            parent = -1 << 62
            name = b""
            while row := self._state.db.execute(
                "SELECT parent, name FROM dentries WHERE inode = ? AND (parent, name) > (?, ?) "
                "ORDER BY parent, name LIMIT 1",
                (link, parent, name),
            ).fetchone():
                parent, name = row
                yield link, self._finding(link, parent, name)

    def _finding(self, link: int, parent: int, name: bytes) -> BlockedSymlink | None:
        namespace = self._namespace
        tree = namespace.symlinks.tree_of(link)
        creator = namespace.maker(link)
        if creator == tree.tree:  # in the creator's own home
            return None
        path = (*namespace.gate.path_of(parent), name)
        reasons = [self._reason(link, mount, path) for mount in self._mounts(tree, path)]
        # It is normal that an absolute target works at only one of the mount points.
        reason = next((one for one in reasons if one and one != LEAVES_MOUNT), LEAVES_MOUNT if all(reasons) else "")
        if not reason:
            return None
        tree_name = f":{tree.folder}" if tree.folder else self._user(tree.tree)
        return BlockedSymlink(
            link, f"/{tree_name}{path_text(path)}", text_of(namespace.target(link)), self._user(creator), reason
        )

    def _mounts(self, tree: Mount, path: Path) -> list[Mount]:
        division = self._namespace.profiles.division(tree.folder)
        return [
            tree._replace(at=path_of(at), below=below)
            for below in division.mounted_above(path[:-1])
            for at in sorted(division.mount_points[below])[:MAX_MOUNT_POINTS]
        ] or [tree]

    def _reason(self, link: int, mount: Mount, path: Path) -> str:
        try:
            self._namespace.find(
                View(VIRTUAL, VIRTUAL, [AccessRule(mount, mount.at, ALL)]), mount.at + path[len(mount.below) :]
            )
        except Blocked as blocked:
            return blocked.reason if blocked.inode == link else ""
        except Refuse:
            pass  # it dangles or loops
        return ""

    def _user(self, uid: int) -> str | None:
        row = self._state.db.execute("SELECT name FROM users WHERE uid = ?", (uid,)).fetchone()
        return None if row is None else str(row[0])
