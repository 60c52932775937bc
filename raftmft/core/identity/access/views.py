"""A user's *view*: which tree (a home or a folder) is mounted at each path, and which rights apply there.

The home is mounted at the root with all rights, unless a folder is mounted there. Each grant becomes an `AccessRule`,
and the rule with the longest matching path applies. For the same path, the user's own rule overrides those of their
groups, and the rights from several groups are combined. If several folders are granted at one mount point, the user's
own grant wins, and otherwise that of the first group by name. A rule applies only within the mount that it belongs to.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from raftmft.core.command import Path
from raftmft.core.identity.access.rights import ALL
from raftmft.core.names import path_text


class Mount(NamedTuple):
    """A tree that is mounted at the path `at`.

    `tree` is a user's uid or a folder's id, and `root` is the tree's root inode. `folder` is "" for the home. Only the
    tree's directory `below` is mounted, and that directory does not have to exist.
    """

    at: Path
    tree: int
    root: int
    folder: str = ""
    below: Path = ()

    def in_tree(self, path: Path) -> Path:
        """Converts a path of the view, at or below `at`, to a path in the tree."""
        return self.below + path[len(self.at) :]


class AccessRule(NamedTuple):
    """The rights at and below a path of the view. `groups` names the groups that granted them, if any."""

    mount: Mount
    path: Path
    rights: int
    groups: tuple[str, ...] = ()


class View:
    """A user's mounts and rules. `given` lists the user's own rules first, then those of their groups by name."""

    hidden: Path | None = None
    """The mount point of the user's private storage (private_storage.py), if there is any."""

    def __init__(self, uid: int, home: int, given: Sequence[AccessRule] = ()) -> None:
        self.uid = uid
        self.home = home
        self.mounts = {(): Mount((), uid, home)} | {rule.mount.at: rule.mount for rule in reversed(given)}
        self.rules: dict[Path, AccessRule] = {}
        self.ways: dict[Path, set[bytes]] = {}
        """For each ancestor of a rule's path, the child names that lead toward a rule."""
        self.open_ways: set[Path] = {()}
        """The root, and all ancestors of rules that give at least one right."""
        self.above_mounts = {at[:length] for at in self.mounts for length in range(len(at))}
        for rule in given:
            self._add(rule)
        for at, mount in self.mounts.items():
            self.rules.setdefault(at, AccessRule(mount, at, 0 if mount.folder else ALL))
        for path, rule in self.rules.items():
            for length, name in enumerate(path):
                self.ways.setdefault(path[:length], set()).add(name)
                if rule.rights:
                    self.open_ways.add(path[:length])
        self.depth = max(map(len, self.rules))
        self._is_top_unique = not any(at and mount.root == self.mounts[()].root for at, mount in self.mounts.items())

    def rule(self, path: Sequence[bytes]) -> AccessRule:
        """Returns the rule that applies to a path whose symbolic links are already resolved."""
        above = tuple(path[: self.depth])
        while above not in self.rules:
            above = above[:-1]
        return self.rules[above]

    def is_private(self, path: Path) -> bool:
        """Returns whether a path without symbolic links is at or below the user's private storage."""
        return path[:1] == self.hidden

    def paths(self, root: int, names: Path) -> list[Path]:
        """Returns all paths in the view at which the user sees the entry `names` of the tree with this root."""
        top = self.mounts[()]
        first = names[:1]
        if (
            top.root == root
            and self._is_top_unique
            and not (top.below or first in self.mounts or first in self.above_mounts)
        ):
            return [names]  # the usual case: the whole tree is mounted once, and no other mount covers the entry
        paths = [
            (mount, at + names[len(mount.below) :])
            for at, mount in self.mounts.items()
            if mount.root == root and names[: len(mount.below)] == mount.below
        ]
        return sorted(path for mount, path in paths if self.rule(path).mount == mount)

    def label(self, path: Path) -> str | None:
        """Returns a name like "/:inbox/a.csv" that is the same for all users of a folder, or None in the home."""
        mount = self.rule(path).mount
        return f"/:{mount.folder}{path_text(mount.in_tree(path))}" if mount.folder else None

    def _add(self, rule: AccessRule) -> None:
        at = rule.path
        while at not in self.mounts:
            at = at[:-1]
        if self.mounts[at] == rule.mount:
            first = self.rules.setdefault(rule.path, rule)
            if first.groups and first is not rule:
                self.rules[rule.path] = AccessRule(
                    rule.mount, rule.path, first.rights | rule.rights, first.groups + rule.groups
                )
