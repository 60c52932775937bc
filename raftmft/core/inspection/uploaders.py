"""Records the uploader of a pending file. Requires feature level 7.

The upload was acknowledged, so it must survive the removal of its user, as published files in a shared folder do. It
also must not escape an inspection rule for a group because the user or the group was removed in the meantime. Each
pending file therefore records its uploader's groups and mount, and is inspected and published as if they still existed.
"""

from __future__ import annotations

import json
from contextlib import AbstractContextManager, nullcontext

from raftmft.core.fs.namespace import VIRTUAL, Namespace
from raftmft.core.identity.access.fields import Fields
from raftmft.core.identity.access.profiles import Profile
from raftmft.core.identity.access.rights import ALL
from raftmft.core.identity.access.views import AccessRule, Mount, View
from raftmft.core.names import bytes_of, path_text


def describe(namespace: Namespace, user: str, parent: int, name: bytes) -> str:
    """Returns the JSON record to store with a file that this user has uploaded to this name."""
    profile = namespace.profiles.of(user)
    mount = profile.view.rule(_names(namespace.place(user, parent, name).text)).mount
    return json.dumps({"groups": sorted(profile.groups), "at": path_text(mount.at), "below": path_text(mount.below)})


def as_uploader(namespace: Namespace, stored: str, user: str, uid: int, parent: int) -> AbstractContextManager[None]:
    """Returns a context in which `user` is also a member of the stored groups. If the user has been removed, the
    context provides a profile that can write to the file's shared folder.
    """
    if not stored:
        return nullcontext()
    uploader = json.loads(stored)
    profile = namespace.profiles.get(user)
    if profile is None or profile.view.uid != uid:  # a new user with the same name is a different user
        profile = Profile(_view_of_removed(namespace, uploader, uid, parent), {}, {})
    groups: dict[str, Fields] = {group: {} for group in uploader["groups"]} | profile.groups
    return namespace.profiles.replaced(user, Profile(profile.view, profile.own, groups))


def _view_of_removed(namespace: Namespace, uploader: dict[str, str], uid: int, parent: int) -> View:
    for tree, folder in namespace.profiles.catalog.rows(
        "SELECT id, name FROM folders WHERE id = (SELECT uid FROM inodes WHERE id = ?)", parent
    ):
        # The directory may have been moved out of the part that was mounted.
        for at, below in ((_names(uploader["at"]), _names(uploader["below"])), ((folder.encode(),), ())):
            view = View(uid, VIRTUAL, [AccessRule(Mount(at, tree, tree, folder, below), at, ALL)])
            if namespace.place(view, parent, b"").rights:
                return view
    return View(uid, VIRTUAL)


def _names(text: str) -> tuple[bytes, ...]:
    return tuple(name for name in bytes_of(text).split(b"/") if name)
