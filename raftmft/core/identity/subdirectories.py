"""Creates the directories that grants with a `subdirectory` mount, such as one per user. Requires feature level 7.

From feature level 15, the entry that adds a grant or a membership creates up to MAX_CREATED_AT_ONCE directories, and a
node proposes SubdirectoriesCreate for the others. As at login, neither a legal hold nor the folder's limit of
directories prevents that. fs/granted_directories.py keeps files from taking their names.

A missing directory appears empty. It is created at login, or by the first command that puts something into it. A
symbolic link in its place is never followed, because anyone who can write to the whole folder could otherwise redirect
one partner into another partner's directory.

A login also creates the user's start directory, and returns it as "start" unless the session begins in "/".
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import islice
from operator import attrgetter
from typing import Any, NamedTuple

from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import RELEASE_0_5, RELEASE_0_6, Handlers, Path, TypedHandlers
from raftmft.core.fs.commands import BeginUpload, Link, Mkdir, NoteSentName, Rename, ResumableCreate, Symlink
from raftmft.core.fs.granted_directories import is_granted, obstacle
from raftmft.core.fs.namespace import DIRECTORY, VIRTUAL, Namespace
from raftmft.core.identity.access.catalog import Catalog
from raftmft.core.identity.access.divisions import USER_PLACEHOLDER, subdirectory_of
from raftmft.core.identity.access.fields import GROUP, SUBDIRECTORY, USER, Change, path_of
from raftmft.core.identity.access.permissions import Principal, session_of
from raftmft.core.identity.access.rights import MKDIR, WRITE
from raftmft.core.identity.access.views import Mount, View
from raftmft.core.identity.commands import ClientLogin, FtpLogin, Login, ProtocolLogin, SubdirectoriesCreate
from raftmft.core.identity.import_records import IMPORT
from raftmft.core.inspection.commands import ScreenedRename
from raftmft.core.names import path_text
from raftmft.core.retention.trash import TrashStore
from raftmft.core.state import Refuse, State

MAX_CREATED_AT_LOGIN = 32
MAX_CREATED_AT_ONCE = 200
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


class Granted(NamedTuple):
    """A directory that a grant mounts: its folder, the folder's root, and its path there."""

    folder: str
    root: int
    path: Path


def granted_to(catalog: Catalog, kind: str, name: str) -> Iterator[Granted]:
    """Yields the subdirectories of a user, including those from its groups, or those that a group gives its members."""
    groups = catalog.groups_of(name) if kind == USER else []
    for holder in [(kind, name), *((GROUP, group) for group in groups)]:
        for grant in catalog.grants(*holder):
            if template := grant.get(SUBDIRECTORY):
                ((root,),) = catalog.rows("SELECT id FROM folders WHERE name = ?", grant["folder"])
                users = catalog.each_member(name) if kind == GROUP and USER_PLACEHOLDER in template else [name]
                yield from (Granted(grant["folder"], root, subdirectory_of(template, user)) for user in users)


def not_created(directory: Granted, cause: str) -> str:
    """Returns the warning for a directory with an `obstacle`."""
    return f"directory /:{directory.folder}{path_text(directory.path)} cannot be created: {cause}"


def usable_start_directory(namespace: Namespace, user: str) -> str:
    """Returns the user's start directory if the user can enter it, and otherwise "/"."""
    start = namespace.profiles.start_directory(user)
    with suppress(Refuse):
        found = namespace.find(user, path_of(start))
        if found.kind == DIRECTORY and (found.rights or found.path in namespace.view(user).open_ways):
            return start
    return "/"


class Subdirectories:
    """Applies SubdirectoriesCreate, and creates missing subdirectories for other commands."""

    def __init__(self, state: State, namespace: Namespace, trash_store: TrashStore, audit: AuditWriter) -> None:
        self._state = state
        self._namespace = namespace
        self._trash_store = trash_store
        self._audit = audit
        self.handlers: Handlers = {SubdirectoriesCreate: self._create_listed}

    def wrap(self, inner: TypedHandlers) -> Handlers:
        """Wraps the handlers of logins and of the commands that create a name."""
        self._inner = inner
        return {
            **dict.fromkeys(_NEW_NAME, self._before_write),
            **dict.fromkeys((Login, ClientLogin, ProtocolLogin, FtpLogin), self._login),
        }

    def after_changes(self, changes: Sequence[Change]) -> None:
        """Creates the first directories of the users and groups that these changes may have given a grant."""
        catalog = self._namespace.profiles.catalog
        if catalog.level < RELEASE_0_6:
            return
        directories = (
            directory
            for verb, kind, name, fields in changes
            if kind in (USER, GROUP) and (verb in ("grant", "join", IMPORT) or fields.keys() & {"grants", "groups"})
            for directory in granted_to(catalog, kind, name)
        )
        for directory in dict.fromkeys(islice(directories, MAX_CREATED_AT_ONCE)):
            self._create_granted(directory)

    def _create_listed(self, command: SubdirectoriesCreate) -> dict[str, Any]:
        for (root,) in self._namespace.profiles.catalog.rows("SELECT id FROM folders WHERE name = ?", command.folder):
            for path in command.paths[:MAX_CREATED_AT_ONCE]:
                if is_granted(self._namespace, command.folder, path):
                    self._create_granted(Granted(command.folder, root, path))
        return {}

    def _create_granted(self, directory: Granted) -> None:
        folder, root, path = directory
        if cause := obstacle(self._namespace, *directory):
            self._audit.admin(not_created(directory, cause))
        elif cause is not None:
            self._trash_store.make_directories(View(root, root), path, 0)
            self._audit.admin(f"directory /:{folder}{path_text(path)} created for a grant")

    def _before_write(self, command: Any) -> Any:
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
