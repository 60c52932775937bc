"""Creates the directories that grants with a `subdirectory` mount, such as one per user. Requires feature level 7.

A missing directory appears empty. It is created at login, or by the first command that puts something into it, so a new
grant also works immediately in live sessions. A symbolic link in its place is never followed, because anyone who can
write to the whole folder could otherwise redirect one partner into another partner's directory.
"""

from __future__ import annotations

from contextlib import suppress
from operator import attrgetter
from typing import Any

from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import Handlers
from raftmft.core.fs.commands import BeginUpload, Link, Mkdir, NoteSentName, Rename, ResumableCreate, Symlink
from raftmft.core.fs.namespace import VIRTUAL, Namespace
from raftmft.core.identity.access.permissions import Principal, session_of
from raftmft.core.identity.access.views import Mount, View
from raftmft.core.identity.commands import ClientLogin, Login, ProtocolLogin
from raftmft.core.inspection.commands import ScreenedRename
from raftmft.core.names import path_text
from raftmft.core.retention.trash import TrashStore
from raftmft.core.state import Refuse, State

MAX_CREATED_AT_LOGIN = 32
_NEW_NAME = {BeginUpload: "path", Mkdir: "path", Symlink: "path", Link: "target", Rename: "target",
             ScreenedRename: "target", ResumableCreate: "spec.path", NoteSentName: "path"}
"""The commands that create a name, and the field that contains that name."""


class Subdirectories:
    """Wraps the `inner` handlers for logins and new names, so that they create missing subdirectories."""

    def __init__(self, state: State, namespace: Namespace, trash_store: TrashStore, audit: AuditWriter,
                 inner: Handlers) -> None:
        self._state, self._namespace, self._trash_store = state, namespace, trash_store
        self._audit, self._inner = audit, dict(inner)
        self.handlers: Handlers = {**dict.fromkeys(_NEW_NAME, self._before_write),
                                   **dict.fromkeys((Login, ClientLogin, ProtocolLogin), self._login)}

    def _before_write(self, command: Any) -> dict[str, Any]:
        if self._namespace.profiles.has_subdirectories():
            who = session_of(self._state, command.session)
            path = attrgetter(_NEW_NAME[type(command)])(command)
            self._create(who, self._namespace.view(who.user).rule(path).mount)
        return self._inner[type(command)](command)

    def _login(self, command: Login) -> dict[str, Any]:
        value = self._inner[type(command)](command)
        if self._namespace.profiles.has_subdirectories():
            who = session_of(self._state, self._state.index)
            if who.is_visitor:  # a link only leads to what exists
                return value
            mounts = [mount for mount in self._namespace.view(who.user).mounts.values() if mount.below]
            for mount in mounts[:MAX_CREATED_AT_LOGIN]:
                with suppress(Refuse):  # a file is in the way: the user can still use everything else
                    self._create(who, mount)
        return value

    def _create(self, who: Principal, mount: Mount) -> None:
        if mount.below and self._namespace.mount_chain(mount)[-1] == VIRTUAL:
            self._trash_store.make_directories(View(mount.tree, mount.root), mount.below, 0)
            self._audit.admin(f"directory /:{mount.folder}{path_text(mount.below)} created for {who.user}")
