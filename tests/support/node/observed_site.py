"""A cluster with files and running retention, and an oracle for what its changes really do.

The oracle uses nothing of node/consequences/. It asks the state machine before and after a change, and compares.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path as FilePath
from types import SimpleNamespace
from typing import NamedTuple

from raftmft.core import commands as c
from raftmft.core.command import Path, Verdict
from raftmft.core.identity.access.permissions import Principal
from raftmft.core.identity.access.rights import WRITE
from raftmft.core.inspection.commands import ScreenedPublish
from raftmft.core.retention.commands import DefaultTrashStep, RetentionCheck
from raftmft.core.retention.enforcement.policies import MAX_GAP_MS
from raftmft.core.retention.enforcement.removed_trees import former_path
from tests.support.core.machine_world import content, path
from tests.support.core.retention_world import Keeps
from tests.support.node.document_world import Cluster

FILE_NAMES = (b"a.csv", b"b.exe")
_FILES_IN_FOLDERS = """WITH RECURSIVE below(folder, id, path, kind) AS (SELECT name, id, '', NULL FROM folders UNION ALL
    SELECT folder, inode, path || '/' || CAST(name AS TEXT), dentries.kind FROM below JOIN dentries ON parent = id)
    SELECT folder, path FROM below JOIN inodes USING (id) WHERE version > 0"""
_TREES = "SELECT uid, '/' || name FROM users UNION ALL SELECT id, '/:' || name FROM folders"


class Site(Cluster):
    """Each upload has a size of its own, by which the oracle follows its content."""

    find_work = Keeps.find_work

    def __init__(self, folder: FilePath) -> None:
        super().__init__(folder)
        self._last_size = 1000

    def login(self, user: str) -> int:
        """Enables the user first, because a file adds a removed one only disabled."""
        if not self.machine.users.get(user).enabled:
            self.ok(c.UserSet(user, enabled=True))
        return super().login(user)

    def upload(self, user: str, target: Path) -> bool:
        """Uploads a file that all inspections accept, and creates its directories. Returns whether that is allowed."""
        session = self.login(user)
        for length in range(1, len(target)):
            self.apply(c.Mkdir(session, target[:length]))
        begun = self.apply(c.BeginUpload(session, target, truncate=True))
        if begun.ok:
            self._last_size += 1
            accepted = Verdict(tuple(version for (version,) in self.rows("SELECT version FROM rules")))
            manifest = content(self._last_size)
            placement = self.machine.settings.placement
            upload = begun.value["upload"]
            self.ok(ScreenedPublish(session, upload, manifest, placement, "d", c.Attrs(), 0, False, accepted))
        self.ok(c.Logout(session))
        return begun.ok

    def delete(self, user: str, target: Path) -> bool:
        """Deletes a file. Returns whether the user could."""
        return self._is_done(user, c.Remove, target)

    def can_open(self, user: str, target: Path) -> bool:
        """Returns whether a user can download a file."""
        return self._is_done(user, c.OpenRead, target)

    def fill_trash(self, user: str, directory: str, files: int) -> None:
        """Uploads and deletes files."""
        for _ in range(files):
            target = path(f"{directory}/{self._last_size}.csv")
            assert self.upload(user, target)
            assert self.delete(user, target)

    def settle(self) -> None:
        """Does the retention work that is due, as the leader would."""
        while self.machine.default_trash.is_pending:
            self.ok(DefaultTrashStep())
        self.ok(RetentionCheck(()))
        if self.rows("SELECT 1 FROM policies"):
            for _ in range(2):  # what expires in the first round can be purged or evicted in the second
                Keeps.settle(self)

    def wait(self, seconds: int) -> None:
        """Advances the retention clock."""
        end_ms = self.now_ms + 1000 * seconds
        while self.now_ms < end_ms:
            self.now_ms = min(end_ms, self.now_ms + MAX_GAP_MS)
            self.ok(RetentionCheck(()))
        self.settle()

    def rows(self, query: str, *values: object) -> list:
        """Reads the state."""
        return self.machine.catalog.rows(query, *values)

    def names(self, table: str) -> list[str]:
        """Returns the names of the users, groups, folders or rules."""
        if table == "groups":
            return list(self.machine.catalog.names("group"))
        return [name for (name,) in self.rows(f"SELECT name FROM {table} ORDER BY name")]

    def _is_done(self, user: str, command: type, target: Path) -> bool:
        session = self.login(user)
        outcome = self.apply(command(session, target))
        self.ok(c.Logout(session))
        return outcome.ok


class Place(NamedTuple):
    """A directory of a shared folder."""

    folder: str
    directory: Path

    def is_within(self, other: Place) -> bool:
        """Returns whether this is the other place, or below it."""
        return self.folder == other.folder and self.directory[: len(other.directory)] == other.directory


class Access(NamedTuple):
    """A user's rights in a place, the path that leads there, and the place whose grant gives them."""

    user: int
    place: Place
    rights: int
    path: Path
    granted: Place


class Observation:
    """The state of a site. Users are known by uid, and `directories` are those to try in each folder."""

    def __init__(self, site: Site, directories: list[Path]) -> None:
        self.names: dict[int, str] = dict(site.rows("SELECT uid, name FROM users"))
        self.accesses = [one for name in self.names.values() for one in _accesses(site, name, directories)]
        self.writable = [one for one in self.accesses if one.rights & WRITE and one.place == one.granted]
        self.rights: dict[tuple[int, Place], int] = defaultdict(int)
        for access in self.accesses:
            self.rights[access.user, access.place] |= access.rights
        self.own: set[tuple[int, Place, bool]] = set()
        """The owner, the own directory, and whether it is named after the owner."""
        self.assigned: set[tuple[int, Place]] = set()
        """The own directories, including those that another grant hides or denies."""
        self.marked: set[tuple[int, Place]] = set()
        for uid in self.names:
            self._read_grants(site, uid)
        self.files = [Place(folder, path(name)) for folder, name in site.rows(_FILES_IN_FOLDERS)]
        trees = dict(site.rows(_TREES))
        live = site.rows("SELECT size, uid FROM inodes WHERE version > 0 AND nlink > 0")
        self.live = {size: trees[tree] for size, tree in live}
        kept = site.rows("SELECT size, path FROM (SELECT size, tree FROM kept) JOIN policies USING (tree)")
        self.kept = {size: former_path(tree) for size, tree in kept}
        self.is_inspected = dict(self._uploads(site))

    def exposures(self) -> Iterator[tuple[Access, int, Place]]:
        """Yields each access to another user's own directory, with the owner and that directory."""
        for owner, directory, is_personal in self.own:
            for access in self.accesses:
                if access.user != owner and access.place.is_within(directory):
                    is_from_above = len(access.granted.directory) < len(directory.directory)
                    if is_personal or is_from_above:
                        yield access, owner, directory

    def _read_grants(self, site: Site, uid: int) -> None:
        name = self.names[uid]
        for kind, folder, subdirectory, below, rights, is_marked in site.rows(
            "SELECT kind, folder, subdirectory, path, rights, sees_others FROM grants "
            "WHERE (kind = 'user' AND name = ?1) "
            "OR (kind = 'group' AND name IN (SELECT of_group FROM memberships WHERE user = ?1))",
            name,
        ):
            place = Place(folder, path(subdirectory.replace("{user}", name) or below))
            is_personal = name.encode() in place.directory
            is_own = "{user}" in subdirectory or (
                kind == "user" and (subdirectory or (is_personal and rights != "none"))
            )
            if is_own:
                self.assigned.add((uid, place))
            if is_own and any(one.user == uid and one.place.is_within(place) for one in self.accesses):
                self.own.add((uid, place, is_personal))
            if is_marked:
                self.marked.add((uid, Place(folder, path(subdirectory + below))))

    def _uploads(self, site: Site) -> Iterator[tuple[tuple[int, Place | None, Path], bool]]:
        scope = site.machine.inspection.scope
        targets = [(one.user, one.place, one.path) for one in self.writable]
        targets += [(uid, None, ()) for uid, name in self.names.items() if not _view(site, name).rule(()).mount.folder]
        for uid, place, directory in targets:
            principal = Principal(0, "id-n1", "192.0.2.1:5000", uid, self.names[uid], 0, 1)
            for name in FILE_NAMES:
                target = (*directory, name)
                yield (uid, place, target), scope.may_apply(principal, SimpleNamespace(path=target))


@dataclass
class Effects:
    """What a change has really done. Users have their names from after it."""

    exposed: set[tuple[str, str, str]] = field(default_factory=set)
    """The folder, the reader and the owner."""
    inherited: set[str] = field(default_factory=set)
    lost: Counter[str] = field(default_factory=Counter)
    """The number of files that each home or folder has lost."""
    uninspected: set[str] = field(default_factory=set)


def effects(before: Observation, after: Observation, named: str = "") -> Effects:
    """Compares two states. `named` is the home or folder that the request names for deletion."""
    found = Effects()
    renamed = {name.encode(): before.names.get(uid, name).encode() for uid, name in after.names.items()}

    def former(place: Place, own: Place) -> Place:
        """Returns where a place in an own directory was before its owner was renamed."""
        top = tuple(renamed.get(name, name) for name in own.directory)
        return Place(place.folder, top + place.directory[len(top) :])

    owned = {(owner, place) for owner, place, _ in before.own}
    personal = defaultdict(list)
    for owner, place, is_personal in before.own:
        if is_personal:
            personal[owner].append(place)
    staff = before.marked | after.marked | {(access.user, access.granted) for access, _, _ in before.exposures()}
    for access, owner, directory in after.exposures():
        is_renamed = before.names.get(owner, after.names[owner]) != after.names[owner]
        is_new = (owner, directory) not in owned and not is_renamed
        has_moved = is_renamed and (owner, directory) not in owned and (owner, former(directory, directory)) in owned
        gained = (
            access.rights & ~before.rights[access.user, former(access.place, directory) if has_moved else access.place]
        )
        is_at_home = any(access.place.is_within(place) for place in personal[access.user])
        is_expected = (access.user, access.granted) in staff or (is_at_home and not gained)
        if (is_new and not is_expected) or (not is_new and gained):
            found.exposed.add((directory.folder, after.names[access.user], after.names[owner]))
    for owner, directory in after.assigned - before.assigned:
        is_gained = after.rights[owner, directory] and not before.rights[owner, directory]
        if is_gained and any(file.is_within(directory) for file in before.files):
            found.inherited.add(after.names[owner])
    found.lost.update(tree for size, tree in before.live.items() if size not in after.live)
    found.lost.update(tree for size, tree in before.kept.items() if size not in after.kept)
    del found.lost[named]
    for upload, is_inspected in after.is_inspected.items():
        if before.is_inspected.get(upload) and not is_inspected:
            found.uninspected.add(after.names[upload[0]])
    return found


def _view(site: Site, user: str):
    return site.machine.profiles.of(user).view


def _accesses(site: Site, user: str, directories: list[Path]) -> Iterator[Access]:
    view = _view(site, user)
    for at, mount in view.mounts.items():
        for directory in directories if mount.folder else ():
            if directory[: len(mount.below)] == mount.below:
                seen_at = at + directory[len(mount.below) :]
                rule = view.rule(seen_at)
                if rule.mount == mount and rule.rights:
                    granted = Place(mount.folder, mount.in_tree(rule.path))
                    yield Access(view.uid, Place(mount.folder, directory), rule.rights, seen_at, granted)
