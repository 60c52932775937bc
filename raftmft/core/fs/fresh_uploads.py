"""The one definition of "the sender has finished", for rules, rights, inspection and write-once. Feature level 6.

Clients do not stop at CLOSE. They check the file, set its mode and times, rename it from a temporary name, or create it
empty and fill it afterwards. Four terms describe that:

- A file under a *temporary name* has not arrived, and causes no upload event (temporary_names.py).
- An upload is *fresh* for FRESH_MS after it was published, or for TEMPORARY_MS under a temporary name. Meanwhile the
  right to write it includes the sender's last steps (this module).
- An upload is *provisional* if it is empty or its name may be temporary. Its events wait a few seconds, and are
  withdrawn if the sender continues (rules/uploads.py).
- A *tombstone* answers the sender of a fresh upload that a rule has moved or deleted (actions/tombstones.py).

An upload stops being fresh early if anyone else overwrites, renames or links it. A file with a real name cannot get a
temporary one again without the right to rename: what has arrived cannot be taken back. Periods are measured between the
leader's stamps, in both directions, so that a clock that is set far back ends them too.
"""

from __future__ import annotations

from typing import NamedTuple

from raftmft.core.command import SIXTH
from raftmft.core.identity.access.permissions import Principal
from raftmft.core.identity.access.rights import ALL, WRITE
from raftmft.core.options import TEMPORARY_KEY, Options
from raftmft.core.settings import Settings
from raftmft.core.state import State
from raftmft.text.temporary_names import TemporaryNames

FRESH_MS = 600_000
TEMPORARY_MS = 86_400_000
EXPIRE_AT_ONCE = 2000
_LEVEL_5_SUFFIXES = (b".filepart", b".partial", b".part", b".tmp")


class Fresh(NamedTuple):
    """A fresh upload. `maker` is the user who created the file: not the sender, if the upload overwrote it. `since_ms`
    is when it was published or got its real name.
    """

    uid: int
    session: int
    maker: int
    size: int
    since_ms: int


class FreshUploads:
    """Below feature level 6 no upload is fresh, and four suffixes are temporary."""

    def __init__(self, state: State, settings: Settings, options: Options) -> None:
        self._state, self._settings, self._options = state, settings, options

    @property
    def is_on(self) -> bool:
        """Whether the cluster is at feature level 6 or above."""
        return self._settings.level >= SIXTH

    @property
    def names(self) -> TemporaryNames:
        """The configured patterns."""
        names: TemporaryNames = self._options.get(TEMPORARY_KEY)
        return names

    def is_temporary(self, name: bytes) -> bool:
        """Whether a file of this name has not arrived yet."""
        return self.names.is_temporary(name) if self.is_on else name.endswith(_LEVEL_5_SUFFIXES)

    def get(self, file: int, *, is_being_written: bool = False) -> Fresh | None:
        """The file's fresh upload. The period does not end for a sender that reopened the file in time."""
        if not file or not self.is_on:
            return None
        row = self._state.db.execute(
            "SELECT f.uid, session, gid, size, until_ms - period_ms FROM fresh f JOIN inodes i ON id = file AND "
            "i.version = f.version WHERE file = ?1 AND nlink < 2 AND "
            "(?2 OR until_ms BETWEEN ?3 AND ?3 + period_ms + ?4)",
            (file, is_being_written, self._state.stamp_ms, FRESH_MS)).fetchone()
        return None if row is None else Fresh._make(row)

    def is_sender(self, uid: int, file: int, rights: int) -> bool:
        """Whether the file is this user's fresh upload, in a place where the user may still write."""
        return bool(rights & WRITE) and (fresh := self.get(file)) is not None and fresh.uid == uid

    def may_rename(self, uid: int, file: int, target: bytes, rights: int) -> bool:
        """Whether the user may give the file this name without the right to rename."""
        return self._own(uid, file, rights) is not None and not self.is_temporary(target)

    def may_remove(self, uid: int, file: int, name: bytes, rights: int) -> bool:
        """Whether the user may remove the file without the right to delete: it has not arrived."""
        return self._own(uid, file, rights) is not None and self.is_temporary(name)

    def may_rewrite(self, uid: int, file: int, name: bytes, rights: int, *, is_being_written: bool = False) -> bool:
        """Whether the user may write to the file without the right to overwrite: it is empty, or has not arrived."""
        fresh = self._own(uid, file, rights, is_being_written)
        return fresh is not None and (not fresh.size or self.is_temporary(name))

    def may_replace(self, uid: int, file: int, rights: int) -> bool:
        """Whether the user may rename another file over this one without the right to overwrite: it is empty."""
        return (fresh := self._own(uid, file, rights)) is not None and not fresh.size

    def may_continue(self, uid: int, file: int, rights: int) -> bool:
        """Whether an upload that has synced the file may publish it again without the right to overwrite."""
        return self._own(uid, file, rights, True) is not None

    def _own(self, uid: int, file: int, rights: int, is_being_written: bool = False) -> Fresh | None:
        fresh = self.get(file, is_being_written=is_being_written) if rights & WRITE else None
        return fresh if fresh is not None and fresh.uid == fresh.maker == uid else None

    # --- apply ---------------------------------------------------------------------------------------------------
    def published(self, who: Principal, file: int, name: bytes, rights: int) -> None:
        """The file's present content is a fresh upload. Not recorded where no right, rule or policy would ask."""
        if self.is_on and (rights != ALL or self._state.db.execute(
                "SELECT 1 FROM rules UNION ALL SELECT 1 FROM policies JOIN inodes ON tree = uid WHERE id = ? LIMIT 1",
                (file,)).fetchone()):
            self._put(file, who.uid, who.session, TEMPORARY_MS if self.is_temporary(name) else FRESH_MS)

    def renamed(self, who: Principal, file: int, source: bytes, target: bytes) -> None:
        """A user has renamed the file. The period starts again when it gets its real name."""
        fresh = self.get(file)
        if fresh is None:
            return
        if fresh.uid != who.uid or (self.is_temporary(target) and not self.is_temporary(source)):
            self.forget(file)
        elif self.is_temporary(source) and not self.is_temporary(target):
            self._put(file, who.uid, who.session, FRESH_MS)

    def delivered_empty(self, file: int, uid: int) -> None:
        """A rule has put this user's empty upload here. The negative uid gives the user no rights to it."""
        self._put(file, -uid, 0, FRESH_MS)

    def is_placeholder(self, file: int, uid: int) -> bool:
        """Whether a rule has recently delivered the file as this user's empty upload."""
        return (fresh := self.get(file)) is not None and fresh.uid == -uid

    def forget(self, file: int) -> None:
        """The file is not fresh any more."""
        self._state.db.execute("DELETE FROM fresh WHERE file = ?", (file,))

    def sweep(self) -> bool:
        """Deletes expired rows; True if there may be more."""
        return EXPIRE_AT_ONCE == self._state.db.execute(
            "DELETE FROM fresh WHERE file IN (SELECT file FROM fresh f WHERE (until_ms < ?1 OR until_ms > ?1 + ?2) AND "
            "NOT EXISTS (SELECT 1 FROM uploads u WHERE u.file = f.file AND u.file > 0) ORDER BY until_ms, file "
            "LIMIT ?3)", (self._state.stamp_ms, 2 * TEMPORARY_MS, EXPIRE_AT_ONCE)).rowcount

    def _put(self, file: int, uid: int, session: int, period_ms: int) -> None:
        self._state.db.execute("INSERT OR REPLACE INTO fresh SELECT id, version, ?, ?, ?, ? FROM inodes WHERE id = ?",
                               (uid, session, period_ms, self._state.stamp_ms + period_ms, file))
