"""Unfinished overwrites below feature level 14, where fs/attempts.py takes over.

There is one row for each file and user, which does not identify the sender. Any content is in a partial upload.

A row *hides the size* of the file until the file changes. If the overwrite was refused, or the file has changed in
another way, the row only guards against a resume, for GUARD_MS. It is deleted when the user has replaced the file, and
with the file or the user. At feature level 12, triggers maintain rows for FTP only.
"""

from __future__ import annotations

from raftmft.core.command import PULL_JOBS, RELEASE_0_4
from raftmft.core.fs.commands import NoteOverwrite
from raftmft.core.protocols import FTPS, PULL
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import State
from raftmft.core.values import NoValue, Overwrite

GUARD_MS = 86_400_000


class Overwrites:
    """Stores the unfinished overwrites."""

    def __init__(self, state: State, settings: ClusterSettings) -> None:
        self._state = state
        self._settings = settings

    def may_exist(self) -> bool:
        """Returns False if there is none, usually without a query."""
        return self._state.cache.may_have_rows["overwrites"] and self._settings.level >= PULL_JOBS

    def get(self, uid: int, session: int, file: int, parent: int, name: bytes, now_ms: int) -> Overwrite | None:
        """Returns the user's unfinished overwrite of a file, if it began under this name."""
        if not self.may_exist():
            return None
        if self._settings.level < RELEASE_0_4:
            query = "SELECT 0, 1, x'', :now FROM overwrites WHERE file = :file AND uid = :uid"
        else:
            query = (
                "SELECT coalesce((SELECT id FROM sessions WHERE id = session), 0), hides_size, fingerprint, "
                "since_ms FROM overwrites WHERE file = :file AND uid = :uid AND (hides_size OR since_ms > "
                f":now - {GUARD_MS}) AND (name IS NULL OR (parent = :parent AND name = :name))"
            )
        row = self._state.db.execute(
            query, {"file": file, "uid": uid, "parent": parent, "name": name, "now": now_ms}
        ).fetchone()
        return None if row is None else Overwrite(row[0], bool(row[1]), row[2], row[3])

    def files_in(self, uid: int, parent: int, limit: int) -> list[tuple[int, bytes]]:
        """Returns (file, name) for the names in a directory whose sizes may be hidden from a client of the user."""
        # CROSS JOIN fixes the order: a directory may be huge, and overwrites are few.
        return self._state.db.execute(
            "SELECT o.file, d.name FROM overwrites o CROSS JOIN dentries d ON d.inode = o.file "
            "WHERE o.uid = ? AND +d.parent = ? LIMIT ?",
            (uid, parent, limit),
        ).fetchall()

    # --- apply ---------------------------------------------------------------------------------------------------
    def begun(self, session: int, file: int, parent: int, name: bytes) -> None:
        """Records that a session has begun to replace the file with this name, unless there is none or it is empty.

        `file` is the one that the upload is bound to, or 0. Another one may have taken the name since an inline open.
        """
        if self._settings.level >= RELEASE_0_4:
            self._state.db.execute(
                "INSERT OR REPLACE INTO overwrites SELECT i.id, s.uid, d.parent, d.name, s.id, 1, x'', ? "
                "FROM dentries d JOIN inodes i ON i.id = d.inode JOIN sessions s ON s.id = ? "
                "WHERE d.parent = ? AND d.name = ? AND i.ids != x'' AND s.protocol != ? AND ? IN (0, i.id)",
                (self._state.stamp_ms, session, parent, name, PULL, file),
            )

    def ended(self, uid: int, session: int, parent: int, name: bytes, *, is_refused: bool, truncates: bool) -> None:
        """Records that an upload has ended unpublished.

        A refused sender knows that the old file has stayed, so it gets the size again. An FTP client may have seen only
        the end of its data connection.

        The end of an unchanged upload is committed late, when its session may have begun an overwrite. An upload that
        does not truncate therefore leaves the row of one that does, which is live or still has no fingerprint.
        """
        if self._has_rows():
            self._state.db.execute(
                "UPDATE overwrites SET session = 0, since_ms = ?, hides_size = hides_size AND (NOT ? OR EXISTS "
                "(SELECT 1 FROM sessions WHERE id = session AND protocol = ?)) "
                "WHERE uid = ? AND parent = ? AND name = ? AND session = ? AND (? OR (fingerprint != x'' AND NOT "
                "EXISTS (SELECT 1 FROM uploads u WHERE u.session = overwrites.session AND +u.file = overwrites.file "
                "AND +u.parent = overwrites.parent AND u.name = overwrites.name AND u.truncate)))",
                (self._state.stamp_ms, is_refused, FTPS, uid, parent, name, session, truncates),
            )

    def rolled_back(self, uid: int, session: int, upload: int, file: int, parent: int, name: bytes) -> None:
        """Records that a file has its old content again, after the user's upload in blocks has failed."""
        self._state.db.execute(
            "INSERT INTO overwrites SELECT i.id, u.uid, ?, ?, 0, 1, x'', ? FROM inodes i, users u WHERE i.id = ? AND "
            "i.size > 0 AND u.uid = ? ON CONFLICT (file, uid) DO UPDATE SET hides_size = 1",
            (parent, name, self._state.stamp_ms, file, uid),
        )

    def overtaken(self, uid: int, parent: int, name: bytes, base: int) -> None:
        """Guards what another session has put at the name of an upload that is now interrupted.

        `base` is the version that the upload began with, or 0 for a new name.
        """
        if self._settings.level >= RELEASE_0_4:
            self._state.db.execute(
                "INSERT OR IGNORE INTO overwrites SELECT i.id, ?, d.parent, d.name, 0, 0, x'', ? FROM dentries d JOIN "
                "inodes i ON i.id = d.inode WHERE d.parent = ? AND d.name = ? AND i.ids != x'' AND i.version != +?",
                (uid, self._state.stamp_ms, parent, name, base),
            )

    def published(self, uid: int, session: int, file: int, parent: int, name: bytes, *, is_replaced: bool) -> None:
        """Deletes the row of an overwrite that has finished, or that the user has repeated."""
        if self._has_rows():
            self._state.db.execute(
                "DELETE FROM overwrites WHERE file = ? AND uid = ? AND (session = ? OR (? AND NOT EXISTS "
                "(SELECT 1 FROM sessions WHERE id = session)))",
                (file, uid, session, is_replaced),
            )

    def displace_partials(self, uid: int, file: int, parent: int, name: bytes) -> None:
        """Guards the user's new file against the other users who had a partial upload to its name."""
        if self._settings.level == RELEASE_0_4 and self._state.cache.may_have_rows["partials"]:
            self._state.db.execute(
                "INSERT INTO overwrites SELECT ?, uid, parent, name, 0, 0, x'', ? FROM partials "
                "WHERE parent = ? AND name = ? AND uid != ?",
                (file, self._state.stamp_ms, parent, name, uid),
            )

    def note(self, command: NoteOverwrite) -> NoValue:
        """Applies NoteOverwrite."""
        self._state.db.execute(
            "INSERT OR REPLACE INTO overwrites SELECT i.id, s.uid, ?, ?, s.id, ?, ?, ? FROM inodes i, sessions s "
            "WHERE i.id = ? AND i.version = +? AND i.size > 0 AND s.id = ? AND s.protocol != ?",
            (
                command.parent,
                command.name,
                command.hides_size,
                command.fingerprint,
                self._state.stamp_ms,
                command.file,
                command.version,
                command.session,
                PULL,
            ),
        )
        return {}

    def _has_rows(self) -> bool:
        return self.may_exist() and self._settings.level >= RELEASE_0_4
