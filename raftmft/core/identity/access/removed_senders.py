"""Keeps the last limits and rights of removed users, while rules may still unwrap their files. Requires level 14.

A row has the Raft index of the removal. The sender of a transfer is the first user of that name who was removed after
it, and otherwise the current one. The rows are deleted once no event is unfinished and no file is pending inspection.
"""

from __future__ import annotations

import json

from raftmft.core.command import RELEASE_0_5, Path
from raftmft.core.identity.access.profiles import Profile, Profiles
from raftmft.core.identity.access.views import AccessRule, Mount, View
from raftmft.core.names import bytes_of, path_text
from raftmft.core.state import State

SWEPT_AT_ONCE = 500
_ARE_NEEDED = "EXISTS (SELECT 1 FROM events WHERE state IN ('waiting', 'failed') UNION ALL SELECT 1 FROM held)"


def sender_of(profiles: Profiles, user: str, transfer: int) -> Profile | None:
    """Returns the profile of the user who had this name at the Raft index `transfer`, or None if it is unknown."""
    rows = profiles.catalog.level >= RELEASE_0_5 and profiles.catalog.rows(
        "SELECT profile FROM removed_senders WHERE name = ? AND at >= ? ORDER BY at LIMIT 1", user, transfer
    )
    if not rows:
        return profiles.get(user)
    uid, home, name_lists, max_upload_bytes, grants = json.loads(rows[0][0])
    rules = [
        AccessRule(Mount(_path(at), tree, tree, folder, _path(below)), _path(path), rights)
        for tree, folder, rights, at, below, path in grants
    ]
    profile = Profile(View(uid, home, rules), {"max_upload_bytes": max_upload_bytes}, {})
    profile.name_lists = name_lists
    profile.is_removed = True
    return profile


def remember(state: State, profiles: Profiles, user: str) -> None:
    """Stores the profile of a user who is about to be removed."""
    if profiles.catalog.level < RELEASE_0_5:
        return
    profiles.forget(user)  # this entry may have changed the user's groups
    profile = profiles.of(user)
    grants = [
        (mount.tree, mount.folder, rights, *map(path_text, (mount.at, mount.below, path)))
        for mount, path, rights, _ in profile.view.rules.values()
        if mount.folder
    ]
    stored = json.dumps([profile.view.uid, profile.view.home, profile.name_lists, profile.max_upload_bytes, grants])
    state.db.execute(
        f"INSERT OR IGNORE INTO removed_senders SELECT ?, ?, ? WHERE {_ARE_NEEDED}", (user, state.index, stored)
    )


def sweep(state: State) -> bool:
    """Deletes rows that nothing needs. Returns True if there may be more."""
    return (
        SWEPT_AT_ONCE
        == state.db.execute(
            "DELETE FROM removed_senders WHERE (name, at) IN (SELECT name, at FROM removed_senders "
            f"WHERE NOT {_ARE_NEEDED} ORDER BY name, at LIMIT ?)",
            (SWEPT_AT_ONCE,),
        ).rowcount
    )


def _path(text: str) -> Path:
    return tuple(filter(None, bytes_of(text).split(b"/")))
