"""Creates the directories that grants with a `subdirectory` mount, such as one per user. Requires feature level 7.

A missing directory appears empty. It is created at login, or by the first command that puts something into it, so a new
grant also works immediately in live sessions. A symbolic link in its place is never followed, because anyone who can
write to the whole folder could otherwise redirect one partner into another partner's directory.

A login also creates the user's start directory, and returns it as "start" unless the session begins in "/".
"""

from __future__ import annotations

from contextlib import suppress
from operator import attrgetter
from typing import Any

from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import RELEASE_0_5, Handlers
from raftmft.core.fs.commands import BeginUpload, Link, Mkdir, NoteSentName, Rename, ResumableCreate, Symlink
from raftmft.core.fs.namespace import DIRECTORY, VIRTUAL, Namespace
from raftmft.core.identity.access.fields import path_of
from raftmft.core.identity.access.permissions import Principal, session_of
from raftmft.core.identity.access.rights import MKDIR, WRITE
from raftmft.core.identity.access.views import Mount, View
from raftmft.core.identity.commands import ClientLogin, FtpLogin, Login, ProtocolLogin
from raftmft.core.inspection.commands import ScreenedRename
from raftmft.core.names import path_text
from raftmft.core.retention.trash import TrashStore
from raftmft.core.state import Refuse, State

MAX_CREATED_AT_LOGIN = 32
_NEW_NAME = {
    BeginUpload: "path",
    Mkdir: "path",
    Symlink: "path",
    Link: "target",
    Rename: "target",
    ScreenedRename: "target",
    ResumableCreate: "spec.path",
    NoteSentName: "path",
}
"""The commands that create a name, and the field that contains that name."""


def usable_start_directory(namespace: Namespace, user: str) -> str:
    """Returns the user's start directory if the user can enter it, and otherwise "/"."""
    start = namespace.profiles.start_directory(user)
    with suppress(Refuse):
        found = namespace.find(user, path_of(start))
        if found.kind == DIRECTORY and (found.rights or found.path in namespace.view(user).open_ways):
            return start
    return "/"


class Subdirectories:
    """Wraps the `inner` handlers for logins and new names, so that they create missing subdirectories."""

    def __init__(
        self, state: State, namespace: Namespace, trash_store: TrashStore, audit: AuditWriter, inner: Handlers
    ) -> None:
        self._state = state
        self._namespace = namespace
        self._trash_store = trash_store
        self._audit = audit
        self._inner = dict(inner)
        self.handlers: Handlers = {
            **dict.fromkeys(_NEW_NAME, self._before_write),
            **dict.fromkeys((Login, ClientLogin, ProtocolLogin, FtpLogin), self._login),
        }

    def _before_write(self, command: Any) -> dict[str, Any]:
        if self._namespace.profiles.has_subdirectories():
            who = session_of(self._state, command.session)
            path = attrgetter(_NEW_NAME[type(command)])(command)
            self._create(who, self._namespace.view(who.user).rule(path).mount)
        return self._inner[type(command)](command)

    def _login(self, command: Login) -> dict[str, Any]:
        value = self._inner[type(command)](command)
        profiles = self._namespace.profiles
        start = profiles.start_directory(command.user)
        if start == "/" and not profiles.has_subdirectories():
            return value
        who = session_of(self._state, self._state.index)
        if who.is_visitor or (isinstance(command, FtpLogin) and profiles.catalog.level < RELEASE_0_5):
            return value  # a link only leads to what exists
        mounts = [mount for mount in self._namespace.view(who.user).mounts.values() if mount.below]
        for mount in mounts[:MAX_CREATED_AT_LOGIN]:
            with suppress(Refuse):  # a file is in the way: the user can still use everything else
                self._create(who, mount)
        if start == "/":
            return value
        with suppress(Refuse):
            self._create_start(who, start)
        if usable_start_directory(self._namespace, who.user) == start:
            return {**value, "start": start}
        self._audit.admin(
            f"a session of {who.user} starts in /, because the start directory {start} is not a "
            "directory that the user can enter or create"
        )
        return value

    def _create_start(self, who: Principal, start: str) -> None:
        """In a folder, only a user who may upload or create directories there causes a change."""
        path = path_of(start)
        for depth in range(1, len(path) + 1):
            found = self._namespace.find(who.user, path[:depth], follow=False)
            if found.kind is None:
                mount = found.rule.mount
                if mount.folder and (who.read_only or not found.rights & (WRITE | MKDIR)):
                    return
                self._namespace.directories.check(mount.tree)
                self._trash_store.make_directories(View(mount.tree, mount.root), mount.in_tree(found.path), who.uid)
                self._audit.admin(f"start directory {path_text(found.path)} created for {who.user}")

    def _create(self, who: Principal, mount: Mount) -> None:
        if mount.below and self._namespace.mount_chain(mount)[-1] == VIRTUAL:
            self._trash_store.make_directories(View(mount.tree, mount.root), mount.below, 0)
            self._audit.admin(f"directory /:{mount.folder}{path_text(mount.below)} created for {who.user}")
