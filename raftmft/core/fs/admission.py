"""Admits each new version of a file, and writes it. No other module writes the content of an inode.

`Admission.admit` applies every policy from which the version's origin is not exempt (origins.py). An operation that
must fail earlier, such as an open, a rename or a dry run, calls the checks that `admit` consists of.

A sender's name patterns describe what is sent, and only in part what a rule finds inside:

- A list that allows nothing but containers and temporary names, such as "*.zip", says nothing about their contents.
- An exclusion applies unless it matches a part of the name that the rule's author has chosen.

Many consumers take only files that are newer than the newest that they have seen. From level 16, a file therefore gets
the present time whenever the cluster puts it in a place, unless a client has set its mtime. A file from an earlier
level keeps its time, because it is not known who has set that.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple

from raftmft.core.command import RELEASE_0_5, RELEASE_0_7
from raftmft.core.fs.namespace import FILE, FILE_MODE, OPEN_ENDED, PERMISSION_BITS, SERVER_TIME, Namespace
from raftmft.core.fs.origins import ALLOWED_NAMES, EXCLUDED_NAMES, INSPECTION, QUOTA, RIGHTS, SIZE, UPLOAD, Origin
from raftmft.core.identity.access.patterns import compiled
from raftmft.core.identity.access.permissions import Principal, Quota, charge, protocol_of
from raftmft.core.identity.access.profiles import Profile
from raftmft.core.identity.access.removed_senders import sender_of
from raftmft.core.identity.access.rights import WRITE, need
from raftmft.core.manifest import Manifest
from raftmft.core.names import text_of
from raftmft.core.outcome import FILE_TOO_LARGE, Code, forbidden_name_text
from raftmft.core.protocols import OPEN_ENDED_PROTOCOLS
from raftmft.core.state import Refuse, State
from raftmft.text.display import clipped

CONTAINERS = (".zip", ".gz", ".pgp", ".gpg", ".asc")
NO_QUOTA = Quota(0, 0, 0, 0)
_INSERT = f"INSERT INTO inodes VALUES (?,{FILE},?,?,?,?,?,?,?,?,?,?,?,1,x'')"


class VersionSource(NamedTuple):
    """Where a version comes from. `transfer` is a Raft index of the upload that has led to it, and distinguishes its
    `sender` from a later user of that name. `stem` is the sender's part of a name that a rule composes.
    """

    origin: Origin
    sender: str = ""
    transfer: int = 0
    stem: bytes = b""


class Version(NamedTuple):
    """New content for `file`, or for a new file if that is 0. `name` is the requested one, before a rule numbers it.

    The sender has `rights` and needs `needed_rights`. `is_inspected` states that the caller enforces the inspection
    rules in this entry, because they are in a higher layer. The times default to the present. `mode` may have the
    flags of the file that the version comes from. `session` is that of an upload.
    """

    source: VersionSource
    tree: int
    name: bytes
    content: Manifest
    digest: str
    maker: int = 0
    mode: int = FILE_MODE
    atime: int | None = None
    mtime: int | None = None
    file: int = 0
    replaced_bytes: int = 0
    rights: int = 0
    needed_rights: int = WRITE
    is_inspected: bool = False
    session: int = 0


class Space(NamedTuple):
    """What an operation needs of a quota; see `Quota.check`."""

    quota: Quota
    size: int
    files: int = 0
    saved: int = 0
    replaced: int = 0


def check_name(sender: Profile, name: bytes, origin: Origin = UPLOAD) -> None:
    """Raises Refuse(PERMISSION) unless a user may give a file this name."""
    for patterns in map(compiled, sender.name_lists):
        if (ALLOWED_NAMES not in origin.exempt and not patterns.allows(name)) or (
            EXCLUDED_NAMES not in origin.exempt and patterns.excludes(name)
        ):
            raise Refuse(Code.PERMISSION, forbidden_name_text(text_of(name)))


def check_size(sender: Profile, size: int, origin: Origin = UPLOAD) -> None:
    """Raises Refuse(LIMIT) unless a user may write a file of this size."""
    if 0 < sender.max_upload_bytes < size and SIZE not in origin.exempt:
        raise Refuse(Code.LIMIT, f"{FILE_TOO_LARGE}: at most {sender.max_upload_bytes} bytes")


def check_space(space: Space, origin: Origin = UPLOAD) -> None:
    """Raises Refuse(QUOTA) unless the quota has the space."""
    if (space.quota.quota_bytes or space.quota.max_files) and QUOTA not in origin.exempt:
        space.quota.check(space.size, space.files, saved=space.saved, replaced=space.replaced)


class Admission:
    """Has no state of its own. Only `store`, `relocate` and `delivered` change anything."""

    def __init__(self, state: State, namespace: Namespace) -> None:
        self._state = state
        self._namespace = namespace
        self._profiles = namespace.profiles

    def admit(self, version: Version, space: Space) -> None:
        """Raises Refuse if a policy forbids the version. The order of the checks is part of the replicated format."""
        source = version.source
        origin = version.source.origin
        if origin.is_unwrapped:
            self.check_unwrapped(source, version.name, version.content.size)
        elif source.sender and (sender := self._profiles.get(source.sender)) is not None:
            if sender.name_lists and self._profiles.catalog.level >= RELEASE_0_5:  # earlier, only the open checks it
                check_name(sender, version.name, origin)
            if sender.max_upload_bytes:
                check_size(sender, version.content.size, origin)
        if version.needed_rights & ~version.rights and RIGHTS not in origin.exempt:
            need(version.rights, version.needed_rights)
        check_space(space, origin)
        if INSPECTION not in origin.exempt and not version.is_inspected:
            raise Refuse(Code.UNINSPECTED, "the file has not been inspected")

    def check_unwrapped(self, source: VersionSource, path: bytes, size: int) -> None:
        """Raises Refuse(INVALID), which fails the event, if the sender's limits forbid a file that a rule produces."""
        if (sender := sender_of(self._profiles, source.sender, source.transfer)) is None:
            return
        shown = clipped(text_of(path), 200)
        if not all(self._fits_unwrapped(source, names, path.rpartition(b"/")[2]) for names in sender.name_lists):
            cause = f"the name '{shown}' is not allowed for"
            remedy = "change the user's or group's --names"
        elif 0 < sender.max_upload_bytes < size and SIZE not in source.origin.exempt:
            cause = f"'{shown}' is larger than {sender.max_upload_bytes} bytes, the maximum upload size of"
            remedy = "raise the user's or group's --max-upload"
        else:
            return
        if sender.is_removed:
            raise Refuse(
                Code.INVALID,
                f"{cause} the removed user {source.sender}; drop the event, and upload the "
                "original as another user if it is wanted",
            )
        raise Refuse(
            Code.INVALID, f"{cause} user {source.sender}; ask for another file, or {remedy} and retry the event"
        )

    def _fits_unwrapped(self, source: VersionSource, names: str, name: bytes) -> bool:
        patterns = compiled(names)
        exempt = source.origin.exempt
        if EXCLUDED_NAMES not in exempt and patterns.excludes(name):
            if not source.stem:
                return False
            # A short stem may also occur in the rule's own text. No pattern contains a slash.
            rules_parts = [b"/".join(split(source.stem, 1)) for split in (name.split, name.rsplit)]
            if any(
                one.excludes(name) and (one.excludes(source.stem) or not any(map(one.excludes, rules_parts)))
                for one in map(compiled, names.split(","))
            ):
                return False
        return (
            ALLOWED_NAMES in exempt
            or patterns.allows(name)
            or all(
                one.rstrip("*").endswith(CONTAINERS) or self._namespace.fresh.is_temporary(one.encode())
                for one in patterns.allowing
            )
        )

    def quota(self, tree: int) -> Quota:
        """Returns the limits and usage of a home or folder."""
        ((user,),) = self._state.cache.select("users", "SELECT name FROM users WHERE uid = ?", tree) or [("",)]
        return self._namespace.quota(Principal(0, "", "", max(tree, 0), user, read_only=0, enabled=1), tree)

    def store(
        self,
        version: Version,
        space: Space | None = None,
        *,
        goes_on: bool = False,
        finisher: int = 0,
        reverts_to: int = 0,
    ) -> int:
        """Admits, writes and charges a version, and returns its file. The caller names a new file. Raises Refuse.

        `space` defaults to what the version adds to its tree. For `goes_on` and `finisher`, see
        `RetentionGate.replacing`. `reverts_to` is the version's old number, after `RetentionGate.reverting`.
        """
        state = self._state
        size = version.content.size
        file = version.file
        self.admit(version, space or Space(self.quota(version.tree), size, int(not file), 0, version.replaced_bytes))
        row = self.row(version)
        if file:
            if not reverts_to:
                self._namespace.gate.replacing(file, goes_on=goes_on, finisher=finisher, author=version.maker)
            state.db.execute(
                "UPDATE inodes SET mode=?, atime=?, mtime=?, ctime=?, size=?, depth=?, ids=?, digest=?, version=? "
                "WHERE id=?",
                (row[1], *row[4:-1], reverts_to or state.index, file),
            )
            self._namespace.releases += 1
        else:
            state.db.execute(_INSERT, row)
        charge(state, version.tree, files=int(not file), file_bytes=size - version.replaced_bytes)
        return file or state.index

    def relocate(self, origin: Origin, old_tree: int, tree: int, size: int, files: int = 1) -> None:
        """Charges files that keep their versions to another tree. Raises Refuse(QUOTA)."""
        check_space(Space(self.quota(tree), size, files), origin)
        charge(self._state, old_tree, files=-files, file_bytes=-size)
        charge(self._state, tree, files=files, file_bytes=size)

    def delivered(self, file: int) -> None:
        """Handles a file that the cluster has moved. Its ctime stays, because retention may count its age from that."""
        if self._profiles.catalog.level >= RELEASE_0_7:
            self._namespace.gate.history.changing(file)
            self._state.db.execute(
                "UPDATE inodes SET mtime = iif(mode & ?, ?, mtime), mode = mode & ? WHERE id = ?",
                (SERVER_TIME, self._state.now_s, ~OPEN_ENDED, file),
            )

    def row(self, version: Version) -> tuple[Any, ...]:
        """Returns the values of a version's inode."""
        state = self._state
        now = state.now_s
        content = version.content
        mode = version.mode & PERMISSION_BITS
        if self._profiles.catalog.level >= RELEASE_0_7:
            if version.mtime is None or version.mode & SERVER_TIME:
                mode |= SERVER_TIME
            if version.session and protocol_of(state, version.session) in OPEN_ENDED_PROTOCOLS:
                mode |= OPEN_ENDED
        return (
            state.index,
            mode,
            version.tree,
            version.maker,
            now if version.atime is None else version.atime,
            now if version.mtime is None or mode & SERVER_TIME else version.mtime,
            now,
            content.size,
            content.depth,
            content.ids,
            version.digest,
            state.index,
        )


class Batch:
    """The new files of a series (bulk_apply.py), which are admitted one by one and written together."""

    def __init__(self, state: State, namespace: Namespace) -> None:
        self._state = state
        self._admission = Admission(state, namespace)
        self._rows: list[tuple[Any, ...]] = []
        self._trees: dict[int, Space] = {}
        self._gate = namespace.gate
        self._times: dict[tuple[int, bytes], tuple[int, int]] = {}
        """The tree of each new name, and the time at which it was added."""
        self.names: dict[tuple[int, bytes], tuple[int, bytes, int, int]] = {}

    def admit(self, version: Version, quota_of: Callable[[int], Quota]) -> Space | None:
        """Returns what the batch needs in the version's tree if it is added, or None if retention watches that tree.

        Raises Refuse.
        """
        tree = version.tree
        if tree not in self._trees and self._gate.policies.for_files(tree).is_watched:
            return None
        quota, size, files = self._trees[tree][:3] if tree in self._trees else (quota_of(tree), 0, 0)
        space = Space(quota, size + version.content.size, files + 1)
        self._admission.admit(version, space)
        return space

    def add(self, parent: int, version: Version, space: Space) -> None:
        """Adds the version that was just admitted. Its file's ID is the current Raft index."""
        self._rows.append(self._admission.row(version))
        self._trees[version.tree] = space
        self.names[parent, version.name] = (parent, version.name, self._state.index, FILE)
        self._times[parent, version.name] = (version.tree, self._state.now_ms)

    def flush(self) -> None:
        """Writes and charges the files, and empties the batch."""
        self._state.db.executemany(_INSERT, self._rows)
        self._state.db.executemany("INSERT INTO dentries VALUES (?,?,?,?)", self.names.values())
        for tree, space in self._trees.items():
            charge(self._state, tree, files=space.files, file_bytes=space.size)
        self._gate.history.named_all(self._trees, self._times)
        self._rows = []
        self._trees = {}
        self._times = {}
        self.names = {}
