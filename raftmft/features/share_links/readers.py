"""Finds out who besides a link's owner can read the files in a directory."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import NamedTuple

from raftmft.core.command import Path
from raftmft.core.fs.namespace import Namespace
from raftmft.core.identity.access.catalog import Catalog
from raftmft.core.identity.access.divisions import USER_PLACEHOLDER
from raftmft.core.identity.access.fields import USER
from raftmft.core.identity.access.rights import READ, WRITE, need, rights_of
from raftmft.core.identity.access.views import Mount
from raftmft.core.links.records import ShareLinkRecords
from raftmft.core.machine.state_machine import Machine
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.node.services.files import own_session
from raftmft.node.workers.workers import Worker
from raftmft.wire.worker import share_links as m
from raftmft.wire.worker.routing import handles

MAX_NAMED = 10
MAX_EXAMINED = 200


class Readers(NamedTuple):
    """The first users who can read a directory, whether there may be more, and whether a share link includes it.

    A disabled account counts, because it can be enabled again.
    """

    users: list[str]
    has_more: bool
    is_linked: bool
    has_unnamed: bool = False

    @property
    def text(self) -> str:
        """A phrase like "ann, bob and the visitors of a share link", or "" if there is nobody."""
        parts = [
            *self.users,
            *(["other users"] if self.has_unnamed else ["possibly other users"] * self.has_more),
            *["the visitors of a share link"] * self.is_linked,
        ]
        return " and ".join(filter(None, [", ".join(parts[:-1]), *parts[-1:]]))


def readers_of(
    namespace: Namespace, records: ShareLinkRecords, mount: Mount, place: Path, inode: int, owner: int
) -> Readers:
    """Returns the readers of the directory `inode`, which is at `place` in the mount's tree. `owner` is a uid."""
    profiles = namespace.profiles
    is_linked = records.shares(inode)
    users: set[str] = set()
    for examined, user in enumerate(_grantees(profiles.catalog, mount.folder, place)):
        if examined == MAX_EXAMINED or len(users) == MAX_NAMED:
            return Readers(sorted(users), True, is_linked)
        if (profile := profiles.get(user)) is not None and (view := profile.view).uid != owner:
            if any(view.rule(path).rights & READ for path in view.paths(mount.root, place)):
                users.add(user)
    return Readers(sorted(users), False, is_linked)


def _grantees(catalog: Catalog, folder: str, place: Path) -> Iterator[str]:
    """Yields the names of those to whom a grant may give the right to read at `place`. Their views decide."""
    text = b"/".join((b"", *place, b"")).decode(errors="replace")
    for kind, name, rights, granted in catalog.rows(
        "SELECT kind, name, rights, subdirectory || rtrim(path, '/') || '/' AS granted FROM grants "
        "WHERE folder = ? AND (instr(?, granted) = 1 OR instr(subdirectory, ?))",
        folder,
        text,
        USER_PLACEHOLDER,
    ):
        if not rights_of(rights) & READ:
            continue
        match = re.match(re.escape(granted).replace(re.escape(USER_PLACEHOLDER), "([^/]+)"), text)
        if match and match.groups():  # each member has a directory of their own
            yield from [match[1]] if kind != USER or name == match[1] else []
        elif match:
            yield from [name] if kind == USER else catalog.each_member(name)


def readers_warning(machine: Machine, user: str, path: Path, part: set[str] | None = None) -> str:
    """Returns who else can read the files that arrive in a user's directory, as a sentence, or "". Raises Refuse.

    `part` has the groups of a manager who asks. Users outside it are not named.
    """
    namespace = machine.namespace
    found = namespace.find(user, path)
    if namespace.view(user).is_private(found.path):
        return ""
    need(found.rights, WRITE)
    mount = found.rule.mount
    readers = readers_of(
        namespace,
        machine.share_links.records,
        mount,
        mount.in_tree(found.path),
        found.inode or found.parent,
        namespace.view(user).uid,
    )
    named = [reader for reader in readers.users if machine.managers.has(part, reader)]
    readers = readers._replace(users=named, has_unnamed=named != readers.users)
    return readers.text and f"the files in this folder can also be read by {readers.text}"


class ShareLinkReaders:
    """Tells users who may create links who else can read a directory to which they can write."""

    def __init__(self, machine: Machine, epoch: Epoch) -> None:
        self._machine = machine
        self._epoch = epoch

    @handles
    async def _find(self, worker: Worker, request: m.FindReaders) -> str:
        user = worker.sessions[own_session(worker, request.session)]
        await self._epoch.barrier()
        if not self._machine.share_links.records.kinds_of(user):
            raise Rejected(Code.PERMISSION, "you are not allowed to create links; ask an administrator")
        try:
            return readers_warning(self._machine, user, request.path)
        except Refuse as refusal:
            raise Rejected(refusal.rejection.code, refusal.rejection.text) from None
