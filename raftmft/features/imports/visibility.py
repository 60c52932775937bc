"""Finds the parts of an import's destination that their owners cannot see.

The owner of a home is its user. The owners of a path in a folder are the users who mount the innermost granted
subdirectory around it, and it is enough that one of them sees it. Access changes only at the paths of mounts and rules,
so these divide the destination into *regions*. The command counts its files in each.
"""

from __future__ import annotations

import shlex
import time
from collections import defaultdict
from typing import Any

from raftmft.core.command import Path
from raftmft.core.identity.access.divisions import USER_PLACEHOLDER, subdirectory_of
from raftmft.core.identity.access.fields import moment_ms
from raftmft.core.identity.access.rights import LIST, READ, words_of
from raftmft.core.identity.access.views import View
from raftmft.core.names import path_text, text_of
from raftmft.node.config.view import ConfigView

_GRANTEES = (
    "SELECT DISTINCT subdirectory, CASE kind WHEN 'user' THEN name ELSE m.user END FROM grants LEFT JOIN "
    "memberships m ON of_group = CASE kind WHEN 'group' THEN name END WHERE folder = ? ORDER BY 1, 2"
)


def regions(state: ConfigView, tree_name: str, root: int, top: Path) -> list[dict[str, Any]]:
    """Returns the regions at and below `top`. A region's `problem` is "" if its files are visible.

    Each path `is_reserved` if it is above a mount point, and can therefore be seen only as a directory.
    """
    owners, outside = _owners(state, tree_name, top)
    views = {user: state.fs.namespace.view(user) for users in owners.values() for user in users}
    affected: dict[Path, set[str]] = defaultdict(set, {top: set()})
    reserved = set()
    for user, view in views.items():
        for mount in (one for one in view.mounts.values() if one.root == root):
            for path in (one for one in {*view.rules, *view.above_mounts} if _contains(mount.at, one)):
                affected[mount.in_tree(path)].add(user)
                if path in view.above_mounts:
                    reserved.add(mount.in_tree(path))

    def problem(user: str, path: Path) -> str:
        return _problem(user, views[user], root, path) or _login_problem(state, user)

    seeing: dict[Path, int] = {}
    found = []
    for path in sorted(one for one in {*affected, *owners} if _contains(top, one)):
        above = [path[:length] for length in range(len(path), -1, -1)]
        granted = next((one for one in above if one in owners), ())
        users = owners.get(granted, set())
        changing = users if path in (top, granted) else affected[path] & users
        seeing[path] = sum(not problem(user, path) for user in changing)
        if changing is not users:  # the others see it if they see the region around it
            around = next(one for one in above[1:] if one in seeing)
            seeing[path] += seeing[around] - sum(not problem(user, around) for user in changing)
        text = outside if outside and not granted else "" if seeing[path] else problem(min(changing or users), path)
        found.append({"path": text_of(b"/".join(path)), "problem": text, "is_reserved": path in reserved})
    return found


def _owners(state: ConfigView, tree_name: str, top: Path) -> tuple[dict[Path, set[str]], str]:
    """Returns the users of each granted directory that overlaps `top`, and the problem outside all subdirectories."""
    if not tree_name.startswith("/:"):
        return {(): {tree_name[1:]}}, ""
    grants = [(subdirectory, user) for subdirectory, user in state.rows(_GRANTEES, tree_name[2:]) if user]
    owners: dict[Path, set[str]] = {}
    for subdirectory, user in grants:
        if _contains(path := subdirectory_of(subdirectory, user), top) or _contains(top, path):
            owners.setdefault(path, set()).add(user)
    if not grants:
        return owners, f"no user is granted the folder {tree_name[2:]}; see raftmft folder grant"
    for subdirectory, _ in grants:
        if USER_PLACEHOLDER in subdirectory or () not in owners:
            who = "only users of the whole folder" if () in owners else "no user"
            return owners, (
                f"{who} will see these files, because they are outside the granted subdirectories; give "
                f"{tree_name}{subdirectory.replace(USER_PLACEHOLDER, 'USER')} as the path"
            )
    return owners, ""


def _problem(user: str, view: View, root: int, path: Path) -> str:
    """Returns why a user cannot list and read the files at a path of a tree, or ""."""
    if places := view.paths(root, path):
        lacking, place = min(((LIST | READ) & ~view.rule(one).rights, one) for one in places)
        return (
            (
                f"{user} has no right to {' or '.join(words_of(lacking))} these files in {path_text(place)}; see "
                f"raftmft user show {shlex.quote(user)} --effective"
            )
            if lacking
            else ""
        )
    covered = (
        [path]
        if root == view.home
        else [
            at + path[len(mount.below) :]
            for at, mount in view.mounts.items()
            if mount.root == root and _contains(mount.below, path)
        ]
    )
    if not covered:
        return f"{user} will not see these files, because another grant has their mount point"
    return (
        f"{user} will not see these files, because a folder is mounted there; to import into that folder, give "
        f"{str(view.label(covered[0])).rstrip('/')} as the path"
    )


def _login_problem(state: ConfigView, user: str) -> str:
    expires = state.fs.namespace.profiles.of(user).own.get("expires")
    if expires and moment_ms(expires) <= time.time() * 1000:
        return f"{user} will not see these files, because the account has expired"
    is_disabled = state.rows("SELECT 1 FROM users WHERE name = ? AND NOT enabled", user)
    return f"{user} will not see these files while the account is disabled" if is_disabled else ""


def _contains(directory: Path, path: Path) -> bool:
    return path[: len(directory)] == directory
