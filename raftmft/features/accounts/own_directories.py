"""Warns when a change of grants or memberships gives users access to the own directories of other users.

A user's *own directory* is one that a grant with {user} mounts, or a subdirectory that is granted to the user directly.
If the latter is not named after the user, it may be meant for a team, so only access from above it is reported.

Rights change only at the paths of grants. The views of each affected user before and after the change are therefore
compared at those paths, and users who gain the same access are looked up together.
"""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cache
from typing import NamedTuple

from raftmft.core.command import Path
from raftmft.core.identity.access.catalog import Catalog
from raftmft.core.identity.access.divisions import GRANTS_QUERY, USER_PLACEHOLDER, subdirectory_of
from raftmft.core.identity.access.fields import DIRECTORY, GROUP, SUBDIRECTORY, USER, Change, Fields, path_of
from raftmft.core.identity.access.rights import rights_of, rights_text
from raftmft.core.identity.access.views import AccessRule, Mount, View
from raftmft.core.names import path_text
from raftmft.node.config.impact import MAX_LINES, some_of
from raftmft.text.display import counted

_DIRECTORY = f"replace(subdirectory, '{USER_PLACEHOLDER}', user) || '/'"
_OWNERS = (
    f"WITH granted(at, path, subdirectory, user) AS ({GRANTS_QUERY}) SELECT DISTINCT user, subdirectory FROM granted "
    f"WHERE user IS NOT NULL AND subdirectory != '' AND (instr({_DIRECTORY}, ?2) = 1 OR instr(?2, {_DIRECTORY}) = 1)"
)
"""Selects the users' subdirectories in a folder that are at, below or above a path with a trailing slash."""


class Gain(NamedTuple):
    """Rights that a user gains at and below a directory of a folder, except at and below those of `unchanged`."""

    directory: Path
    unchanged: frozenset[Path]
    rights: int


class Own(NamedTuple):
    """A user's own directory, and the subdirectory of the grant that mounts it."""

    user: str
    directory: Path
    subdirectory: str


@dataclass
class Accounts:
    """The stored grants and memberships, overridden by those of the users and groups that a change affects."""

    catalog: Catalog
    grants: dict[tuple[str, str], list[Fields]] = field(default_factory=dict)
    groups: dict[str, list[str]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self._stored_grants = cache(self.catalog.grants)

    def grants_of(self, kind: str, name: str) -> list[Fields]:
        """Returns the grants of a group, or those given directly to a user."""
        return self.grants[kind, name] if (kind, name) in self.grants else self._stored_grants(kind, name)

    def groups_of(self, user: str) -> list[str]:
        """Returns the sorted names of a user's groups."""
        return sorted(self.groups[user]) if user in self.groups else self.catalog.groups_of(user)

    def applying_to(self, user: str) -> list[tuple[str, Fields]]:
        """Returns a user's grants in their order of precedence, each with the name of its group or ""."""
        own = [("", grant) for grant in self.grants_of(USER, user)]
        return own + [(group, grant) for group in self.groups_of(user) for grant in self.grants_of(GROUP, group)]

    def change(self, change: Change) -> None:
        """Takes over what a change does to grants and memberships. An LDAP directory counts as one more user."""
        verb, kind, name, fields = change
        if kind == DIRECTORY and verb != "remove":
            terms = self.catalog.terms(kind, name) | fields
            template = terms.get("template", {})
            mapped = [pair.partition("=")[0] for pair in terms.get("group_map", ())]
            fields = {"grants": template.get("grants", []), "groups": [*template.get("groups", ()), *mapped]}
            self.change(Change("set", USER, f"the users of the directory {name}", fields))
        elif verb == "remove" and kind in (USER, GROUP):
            self.change(Change("set", kind, name, {"grants": [], "groups": []}))
        elif verb == "grant":
            place = fields["at"], fields["path"]
            others = [one for one in self.grants_of(kind, name) if (one["at"], one["path"]) != place]
            self.grants[kind, name] = [*others, fields]
        elif verb == "join":
            self.groups[name] = [*self.groups_of(name), fields[GROUP]]
        elif kind in (USER, GROUP):
            if "grants" in fields:
                self.grants[kind, name] = fields["grants"]
            if kind == USER and "groups" in fields:
                self.groups[name] = fields["groups"]

    def changed_users(self) -> set[str]:
        """Returns the users whose grants may differ from the stored ones."""
        users = set(self.groups)
        for kind, name in self.grants:
            users.update([name] if kind == USER else self.catalog.members(name))
        return users


def exposure_warnings(catalog: Catalog, changes: Iterable[Change], *, is_manager: bool = False) -> list[str]:
    """Returns a line for each folder in which the changes, not yet applied, open the own directories of other users.

    A manager learns only how many these are. Run this in a thread, since a group may have all partners as members.
    """
    before = Accounts(catalog)
    after = Accounts(catalog)
    for change in changes:
        after.change(change)
        if change.kind == DIRECTORY:
            before.change(change._replace(fields={}))

    changed = after.changed_users()
    gainers: dict[str, dict[Gain, set[str]]] = defaultdict(lambda: defaultdict(set))
    owned: dict[str, list[Own]] = defaultdict(list)
    for user in changed:
        grants = after.applying_to(user)
        for folder, gain in _gains(user, before.applying_to(user), grants):
            gainers[folder][gain].add(user)
        for group, grant in grants:
            if (subdirectory := grant.get(SUBDIRECTORY, "")) and (not group or USER_PLACEHOLDER in subdirectory):
                owned[grant["folder"]].append(Own(user, subdirectory_of(subdirectory, user), subdirectory))

    lines = []
    for folder, gains in sorted(gainers.items()):
        common = tuple(os.path.commonprefix([gain.directory for gain in gains]))
        stored = [
            Own(user, subdirectory_of(subdirectory, user), subdirectory)
            for user, subdirectory in catalog.rows(_OWNERS, folder, b"/".join((b"", *common, b"")).decode())
            if user not in changed
        ]
        if line := _warning(folder, gains, [*stored, *owned[folder]], is_manager):
            lines.append(line)
    return lines[:MAX_LINES]


def _gains(
    user: str, before: Sequence[tuple[str, Fields]], after: Sequence[tuple[str, Fields]]
) -> Iterator[tuple[str, Gain]]:
    """Yields each folder and directory in which the grants `after` give the user rights that `before` do not."""
    if before == after:
        return
    trees = {grant["folder"]: number for number, (_, grant) in enumerate((*before, *after), 1)}
    old, new = (_view(user, grants, trees) for grants in (before, after))
    directories: dict[str, set[Path]] = defaultdict(set)
    for rule in (*old.rules.values(), *new.rules.values()):
        if rule.mount.folder:
            directories[rule.mount.folder].add(rule.mount.in_tree(rule.path))
    for folder, paths in directories.items():
        gained = {path: _rights(new, trees[folder], path) & ~_rights(old, trees[folder], path) for path in paths}
        # The user's own directory is not among the exceptions, so that all members of a group have the same gain.
        unchanged = frozenset(path for path in paths if not gained[path] and user.encode() not in path)
        for path, rights in gained.items():
            if rights:
                yield folder, Gain(path, frozenset(one for one in unchanged if one[: len(path)] == path), rights)


def _view(user: str, grants: Iterable[tuple[str, Fields]], trees: dict[str, int]) -> View:
    """`trees` numbers the folders, which need not exist yet."""
    rules = []
    for group, grant in grants:
        at = path_of(grant["at"])
        tree = trees[grant["folder"]]
        mount = Mount(at, tree, tree, grant["folder"], subdirectory_of(grant.get(SUBDIRECTORY, ""), user))
        rules.append(
            AccessRule(mount, at + path_of(grant["path"]), rights_of(grant["rights"]), (group,) if group else ())
        )
    return View(0, 0, rules)


def _rights(view: View, tree: int, directory: Path) -> int:
    rights = 0
    for path in view.paths(tree, directory):
        rights |= view.rule(path).rights
    return rights


def _warning(folder: str, gains: dict[Gain, set[str]], directories: Iterable[Own], is_manager: bool) -> str:
    below: dict[Path, list[Own]] = defaultdict(list)
    personal: dict[Path, list[Own]] = defaultdict(list)
    for own in directories:
        for length in range(len(own.directory)):
            below[own.directory[:length]].append(own)
        if USER_PLACEHOLDER in own.subdirectory or own.user.encode() in own.directory:
            personal[own.directory].append(own)

    readers: set[str] = set()
    exposed: set[Own] = set()
    rights = 0
    for gain, users in gains.items():
        around = [own for length in range(len(gain.directory) + 1) for own in personal[gain.directory[:length]]]
        inside = [
            own for own in below[gain.directory] if not any(own.directory[: len(one)] == one for one in gain.unchanged)
        ]
        if reached := [own for own in (*around, *inside) if users != {own.user}]:
            owners = {own.user for own in reached}
            readers |= users - owners if len(owners) == 1 else users
            exposed.update(reached)
            rights |= gain.rights
    if not exposed:
        return ""

    owners = {own.user for own in exposed}
    subject = f"this gives {some_of(readers)} access ({rights_text(rights)})"
    place = f"the own {'directory' if len(owners) == 1 else 'directories'}"
    if is_manager:
        return f"{subject} to {place} of {counted(len(owners), 'other user')} in the folder {folder}"
    example = min(exposed, key=lambda own: (USER_PLACEHOLDER not in own.subdirectory, own))
    pattern = path_text(example.directory[:-1] + (USER_PLACEHOLDER.encode(),))
    return (
        f"{subject} to {place} of {some_of(owners)} in the folder {folder}; unless that is intended, grant only "
        f"the subdirectory {example.subdirectory if USER_PLACEHOLDER in example.subdirectory else pattern}"
    )
