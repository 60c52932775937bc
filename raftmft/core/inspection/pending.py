"""Pending files: uploads that have been closed and acknowledged, and are waiting for their verdict.

A pending file is an inode with a version but no name, so it is stored, repaired and counted like a published file. Its
row in the table `held` records the name that it will get, and reserves that name.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any, NamedTuple

from raftmft.core.command import AUTOMATION, SAFE_TRASH, Attrs, Path
from raftmft.core.fs.admission import NO_QUOTA, Admission, Space, Version, VersionSource
from raftmft.core.fs.commands import Publish
from raftmft.core.fs.namespace import FILE, SERVER_TIME, Namespace, StatEntry, entry_of
from raftmft.core.fs.origins import RESCUE, UPLOAD
from raftmft.core.fs.publish import version_of
from raftmft.core.fs.uploads import Upload
from raftmft.core.identity.access.permissions import Principal, charge
from raftmft.core.inspection import uploaders
from raftmft.core.manifest import Manifest
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import Refuse, State

MAX_PENDING = 10_000
"""The maximum number of pending files. When it is reached, clients must wait for their verdicts."""
NOWHERE = -1 << 62
"""The `parent` of a rescued file (pulls/rescued.py), which waits for its job instead of a verdict."""
_SELECT = (
    "SELECT id, parent, name, session, member, address, gid, user, passed, since_ms, error, uid, mode, atime, "
    "mtime, size, depth, ids, digest FROM held JOIN inodes USING (id)"
)


class PendingFile(NamedTuple):
    """A pending file. `passed` is a JSON list of the versions of the rules that accepted it at its CLOSE. `error` is
    the reason why it is still pending after an inspection.
    """

    id: int
    parent: int
    name: bytes
    session: int
    member: str
    address: str
    uid: int
    user: str
    passed: str
    since_ms: int
    error: str
    tree: int
    mode: int
    atime: int
    mtime: int
    size: int
    depth: int
    ids: bytes
    digest: str

    @property
    def is_rescued(self) -> bool:
        """Whether a pull job keeps the file outside every home and folder."""
        return self.parent == NOWHERE

    @property
    def principal(self) -> Principal:
        """The uploader, as at the time of the CLOSE."""
        return Principal(self.session, self.member, self.address, self.uid, self.user, 0, 1)

    @property
    def upload(self) -> Upload:
        """An upload through which the file can be published."""
        return Upload(self.id, self.session, self.uid, self.parent, self.name, 0, 0, 1, 0, 0, self.mode)

    @property
    def publish(self) -> Publish:
        """The command that publishes the file."""
        return Publish(
            self.session,
            self.id,
            Manifest(self.size, self.depth, self.ids),
            0,
            self.digest,
            Attrs(mode=self.mode, atime=self.atime, mtime=None if self.mode & SERVER_TIME else self.mtime),
        )

    @property
    def entry(self) -> StatEntry:
        """The answer to a STAT by the uploader."""
        return entry_of((self.id, FILE, self.mode, 0, 0, self.atime, self.mtime, self.size, 1, self.id), self.uid)


class PendingFiles:
    """Stores the pending files.

    `is_stirred` is set when a file is added, and the node clears it. `on_drop` is called with the session and user of
    each file that stops being pending.
    """

    def __init__(self, state: State, settings: ClusterSettings, namespace: Namespace) -> None:
        self._state = state
        self._settings = settings
        self._namespace = namespace
        self._admission = Admission(state, namespace)
        self.is_stirred = False
        self.on_drop: Callable[[int, str], None] = lambda session, user: None

    def count(self) -> int:
        """Returns the number of pending files."""
        return sum(int(row[0]) for row in self._rows("SELECT count(*) FROM held"))

    def is_empty(self) -> bool:
        """Returns whether there are no pending files. This is cheaper than `count`."""
        return not (self._state.cache.may_have_rows["held"] and self._rows("SELECT 1 FROM held LIMIT 1"))

    def owners(self) -> dict[int, str]:
        """Maps the ID of each file that awaits a verdict to the member that received it, oldest first."""
        return dict(self._rows("SELECT id, member FROM held WHERE parent != ? ORDER BY id", NOWHERE))

    def page(self, limit: int) -> list[PendingFile]:
        """Returns the oldest `limit` pending files."""
        return [PendingFile(*row) for row in self._rows(f"{_SELECT} ORDER BY id LIMIT ?", limit)]

    def stuck(self, before_ms: int) -> tuple[int, int, str]:
        """Returns how many files have an error or have been pending since before this time, when the oldest of them
        became pending, and the error of the newest that has one.
        """
        if self.is_empty():
            return 0, 0, ""
        ((count, since_ms, error),) = self._rows(
            "SELECT count(*), min(since_ms), (SELECT error FROM held WHERE error != '' AND parent != ?2 ORDER BY id "
            "DESC LIMIT 1) FROM held WHERE (error != '' OR since_ms < ?1) AND parent != ?2",
            before_ms,
            NOWHERE,
        )
        return count, since_ms or 0, error or ""

    def get(self, number: int) -> PendingFile | None:
        """Returns the pending file with this ID, or None if there is none."""
        return self._one("id = ?", number)

    def at(self, parent: int, name: bytes | None = None) -> PendingFile | None:
        """Returns the pending file with this name or, without a name, any pending file in the directory."""
        return self._one("parent = ?", parent) if name is None else self._one("parent = ? AND name = ?", parent, name)

    def own(self, user: str, path: Path, *, follow: bool = True) -> PendingFile | None:
        """Returns the pending file at a path if this user uploaded it, and otherwise None."""
        if self.is_empty():
            return None
        try:
            resolved = self._namespace.find(user, path, follow=follow)
        except Refuse:
            return None
        row = self.at(resolved.parent, resolved.name)
        return row if row is not None and row.uid == self._namespace.view(user).uid else None

    def is_orphan(self, row: PendingFile) -> bool:
        """Returns whether the file's home or folder has been removed. If the file has no record of its uploader
        (uploaders.py), the removal of that user also counts.
        """
        if self._uploader(row):
            return not self._rows("SELECT 1 FROM inodes WHERE id = ?", row.parent)
        return not self._rows("SELECT 1 FROM users u, inodes i WHERE u.uid = ? AND i.id = ?", row.uid, row.parent)

    def as_uploader(self, row: PendingFile) -> AbstractContextManager[None]:
        """Returns the context in which the file is inspected and published; see uploaders.py."""
        return uploaders.as_uploader(self._namespace, self._uploader(row), row.user, row.uid, row.parent)

    # --- apply ---------------------------------------------------------------------------------------------------
    def add(
        self, principal: Principal, where: tuple[int, bytes], upload: Upload, command: Publish, passed: tuple[int, ...]
    ) -> None:
        """Adds a pending file at `where`, which is (parent, name). Its ID is the current Raft index. Raises Refuse.

        The caller has tried to publish the upload, which has checked the rights and the number of files.
        """
        state = self._state
        place = self._namespace.place(principal.user, *where)
        version = version_of(command, principal, VersionSource(UPLOAD, principal.user, upload.id), place, upload)
        space = Space(self._admission.quota(place.tree), command.manifest.size)
        number = self._admission.store(version._replace(needed_rights=0), space)
        self.set(number, nlink=0)
        state.db.execute(
            "INSERT INTO held (id, parent, name, session, member, address, user, passed, since_ms, error) "
            "VALUES (?,?,?,?,?,?,?,?,?,'')",
            (
                number,
                *where,
                principal.session,
                principal.member,
                principal.address,
                principal.user,
                json.dumps(passed),
                state.now_ms,
            ),
        )
        self.record_uploader(number, principal.user, *where)
        self.is_stirred = True

    def add_rescued(self, name: bytes, user: str, member: str, content: Manifest, digest: str, reason: str) -> None:
        """Adds a rescued file. It counts toward no quota, and outlives the user."""
        number = self._admission.store(
            Version(VersionSource(RESCUE, user), 0, name, content, digest), Space(NO_QUOTA, 0)
        )
        self.set(number, nlink=0)
        self._rows(
            "INSERT INTO held (id, parent, name, session, member, address, user, passed, since_ms, error) "
            "VALUES (?,?,?,0,?,'',?,'[]',?,?)",
            number,
            NOWHERE,
            name,
            member,
            user,
            self._state.now_ms,
            reason,
        )

    def record_uploader(self, number: int, user: str, parent: int, name: bytes) -> None:
        """Stores the user's current groups and mount with a pending file."""
        if self._settings.level >= SAFE_TRASH:
            self._rows(
                "UPDATE held SET uploader = ? WHERE id = ?",
                uploaders.describe(self._namespace, user, parent, name),
                number,
            )

    def removing_user(self, user: str, uid: int) -> None:
        """Before a user is removed, records the uploader of their files that have been pending since before level 7."""
        if self._settings.level >= SAFE_TRASH:
            for number, parent, name in self._rows(
                "SELECT id, parent, name FROM held CROSS JOIN inodes USING (id) WHERE uploader = '' AND gid = ? "
                "AND EXISTS (SELECT 1 FROM inodes WHERE id = held.parent)",
                uid,
            ):
                self.record_uploader(number, user, parent, name)

    def set(self, number: int, **columns: Any) -> None:
        """Updates attributes of a file's inode."""
        self._state.db.execute(
            f"UPDATE inodes SET {', '.join(f'{column} = ?' for column in columns)} WHERE id = ?",
            (*columns.values(), number),
        )

    def drop(self, row: PendingFile) -> None:
        """Deletes a pending file and frees its quota."""
        for table in ("held", "inodes"):
            self._state.db.execute(f"DELETE FROM {table} WHERE id = ?", (row.id,))
        charge(self._state, row.tree, files=-1, file_bytes=-row.size)
        if not row.is_rescued:
            self.on_drop(row.session, row.user)

    def _uploader(self, row: PendingFile) -> str:
        rows = (
            self._rows("SELECT uploader FROM held WHERE id = ?", row.id) if self._settings.level >= SAFE_TRASH else []
        )
        return str(rows[0][0]) if rows else ""

    def _one(self, where: str, *values: Any) -> PendingFile | None:
        if not self._state.cache.may_have_rows["held"]:
            return None
        return next((PendingFile(*row) for row in self._rows(f"{_SELECT} WHERE {where} LIMIT 1", *values)), None)

    def _rows(self, query: str, *values: Any) -> list[Any]:
        return self._state.db.execute(query, values).fetchall() if self._settings.level >= AUTOMATION else []
