"""A user's view: which tree stands at which path, and what may be done there.

The home stands at the root, with all rights, unless a folder does. Of the rules above a path the longest one holds. For
one path a user's own rule holds alone, and those of its groups add up. Where several folders are given one place, the
user's own gets it, else that of the first group by name. A rule counts only inside the mount that it was made for.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from raftmft.core.command import Path
from raftmft.core.identity.access.rights import ALL
from raftmft.core.names import path_text


class Mount(NamedTuple):
    """A tree at a path. `tree` is a user's uid or a folder's id, `root` its inode; `folder` is "" for the home.
    Only the directory `below` of the tree is mounted; it need not exist.
    """

    at: Path
    tree: int
    root: int
    folder: str = ""
    below: Path = ()


class Rule(NamedTuple):
    """What holds from a path of the view downward; `groups` gave it, or none."""

    mount: Mount
    path: Path
    rights: int
    groups: tuple[str, ...] = ()


class View:
    """`given`: the user's own rules first, then those of its groups by name."""

    def __init__(self, uid: int, home: int, given: Sequence[Rule] = ()) -> None:
        self.uid, self.home = uid, home
        self.mounts = {(): Mount((), uid, home)} | {rule.mount.at: rule.mount for rule in reversed(given)}
        self.rules: dict[Path, Rule] = {}
        self.ways: dict[Path, set[bytes]] = {}
        """For each path above a rule, the names that lead on to one."""
        self.open_ways: set[Path] = {()}
        """The paths above a rule that gives something."""
        self.above_mounts = {at[:length] for at in self.mounts for length in range(len(at))}
        for rule in given:
            self._add(rule)
        for at, mount in self.mounts.items():
            self.rules.setdefault(at, Rule(mount, at, 0 if mount.folder else ALL))
        for path, rule in self.rules.items():
            for length, name in enumerate(path):
                self.ways.setdefault(path[:length], set()).add(name)
                if rule.rights:
                    self.open_ways.add(path[:length])
        self.depth = max(map(len, self.rules))

    def rule(self, path: Sequence[bytes]) -> Rule:
        """The rule that holds at a path without links."""
        above = tuple(path[: self.depth])
        while above not in self.rules:
            above = above[:-1]
        return self.rules[above]

    def paths(self, root: int, names: Path) -> list[Path]:
        """Everywhere that the user sees what has these names in a tree."""
        paths = [(mount, at + names[len(mount.below):]) for at, mount in self.mounts.items()
                 if mount.root == root and names[: len(mount.below)] == mount.below]
        return sorted(path for mount, path in paths if self.rule(path).mount == mount)

    def label(self, path: Path) -> str | None:
        """What is in a folder, as it is called for all who share it: "/:inbox/a.csv"."""
        mount = self.rule(path).mount
        return f"/:{mount.folder}{path_text(mount.below + path[len(mount.at):])}" if mount.folder else None

    def _add(self, rule: Rule) -> None:
        at = rule.path
        while at not in self.mounts:
            at = at[:-1]
        if self.mounts[at] == rule.mount:
            first = self.rules.setdefault(rule.path, rule)
            if first.groups and first is not rule:
                self.rules[rule.path] = Rule(rule.mount, rule.path, first.rights | rule.rights,
                                             first.groups + rule.groups)
