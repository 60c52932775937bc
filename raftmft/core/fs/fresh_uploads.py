"""Defines when a sender has finished an upload, for rules, rights, inspection and write-once. Requires feature level 6.

Many clients keep working on a file after CLOSE. They check it, set its mode and times, rename it from a temporary name,
or create it empty and write its content later. Four terms describe this:

- A file with a *temporary name* is not complete yet, and causes no upload event (text/temporary_names.py).
- An upload is *fresh* for FRESH_MS after it was published, or for TEMPORARY_MS if it has a temporary name. During that
  time, the write right also allows the sender's final steps (this module).
- An upload is *provisional* until its sender has left it alone. Its events are delayed, and are withdrawn if the sender
  continues (blocks.py).
- A *tombstone* answers the sender's requests for a fresh upload that a rule has moved or deleted
  (rules/actions/tombstones.py).

An upload stops being fresh early if another user overwrites or renames it, or if it gets a hard link. Giving a file
with a final name a temporary name requires the rename right, so that a sender cannot retract a complete upload. Periods
are measured between the leader's timestamps in both directions, so they also end if the clock is set far back.
"""

from __future__ import annotations

from typing import NamedTuple

from raftmft.core.command import EVENT_ORDER
from raftmft.core.fs.blocks import Blocks
from raftmft.core.identity.access.permissions import Principal
from raftmft.core.identity.access.rights import ALL, WRITE
from raftmft.core.option_store import Options
from raftmft.core.options import TEMPORARY_KEY
from raftmft.core.retention.enforcement.policies import Policies
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import State
from raftmft.text.temporary_names import TemporaryNames

FRESH_MS = 600_000
TEMPORARY_MS = 86_400_000
EXPIRE_AT_ONCE = 2000
MAX_UNRENAMED = 10_000
"""How many of the cluster's newest files with temporary names are searched for those of one directory."""
_LEVEL_5_SUFFIXES = (b".filepart", b".partial", b".part", b".tmp")


class Fresh(NamedTuple):
    """A fresh upload. `uid` is the sender, and `maker` is the user who created the file, which can be a different user
    if the upload overwrote it. `since_ms` is the time at which it was published or got its final name.
    """

    uid: int
    session: int
    maker: int
    size: int
    since_ms: int


class FreshUploads:
    """Tracks fresh uploads and decides what their senders may do.

    Below feature level 6, no upload is fresh, and only four fixed suffixes mark a name as temporary.
    """

    def __init__(self, state: State, settings: ClusterSettings, options: Options) -> None:
        self._state = state
        self._settings = settings
        self._options = options
        self._policies = Policies(state, settings)
        self.blocks = Blocks(state, settings, options)

    @property
    def is_on(self) -> bool:
        """Whether the cluster is at feature level 6 or above."""
        return self._settings.level >= EVENT_ORDER

    @property
    def names(self) -> TemporaryNames:
        """The configured patterns of temporary names."""
        names: TemporaryNames = self._options.get(TEMPORARY_KEY)
        return names

    def is_temporary(self, name: bytes) -> bool:
        """Returns whether this is a temporary name."""
        return self.names.is_temporary(name) if self.is_on else name.endswith(_LEVEL_5_SUFFIXES)

    def get(self, file: int, *, is_being_written: bool = False) -> Fresh | None:
        """Returns the file's fresh upload, or None.

        With `is_being_written`, the period is ignored, because it does not end for a sender who reopened the file in
        time.
        """
        if not file or not self._state.cache.may_have_rows["fresh"] or not self.is_on:
            return None
        row = self._state.db.execute(
            "SELECT f.uid, session, gid, size, until_ms - period_ms FROM fresh f JOIN inodes i ON id = file AND "
            "i.version = f.version WHERE file = ?1 AND nlink < 2 AND "
            "(?2 OR until_ms BETWEEN ?3 AND ?3 + period_ms + ?4)",
            (file, is_being_written, self._state.stamp_ms, FRESH_MS),
        ).fetchone()
        return None if row is None else Fresh._make(row)

    def unrenamed(self, parent: int, before: int, now_ms: int) -> list[tuple[bytes, str]]:
        """Returns the name and sender of each file in a directory that was published before a Raft index, and may be
        about to get its final name: it has had a temporary name for at most FRESH_MS, and its session is still open.
        """
        return self._state.db.execute(
            "SELECT d.name, u.name FROM (SELECT * FROM fresh WHERE until_ms BETWEEN ?1 - ?2 AND ?1 + ?2 "
            "ORDER BY until_ms DESC, file DESC LIMIT ?3) f CROSS JOIN dentries d ON d.inode = f.file "
            "CROSS JOIN users u ON u.uid = f.uid WHERE +d.parent = ?4 AND f.version < ?5 AND "
            "EXISTS (SELECT 1 FROM sessions WHERE id = f.session) ORDER BY 1",
            (now_ms + TEMPORARY_MS, FRESH_MS, MAX_UNRENAMED, parent, before),
        ).fetchall()

    def is_sender(self, uid: int, file: int, rights: int) -> bool:
        """Returns whether the file is this user's fresh upload, and `rights` still include the write right."""
        return bool(rights & WRITE) and (fresh := self.get(file)) is not None and fresh.uid == uid

    def may_rename(self, uid: int, file: int, target: bytes, rights: int) -> bool:
        """Returns whether the user may give the file the name `target` without the rename right."""
        return self._own(uid, file, rights) is not None and not self.is_temporary(target)

    def may_remove(self, uid: int, file: int, name: bytes, rights: int) -> bool:
        """Returns whether the user may remove the file without the delete right, because its name is temporary."""
        return self._own(uid, file, rights) is not None and self.is_temporary(name)

    def may_rewrite(self, uid: int, file: int, name: bytes, rights: int, *, is_being_written: bool = False) -> bool:
        """Returns whether the user may write to the file without the overwrite right, because it is empty or its name
        is temporary.
        """
        fresh = self._own(uid, file, rights, is_being_written)
        return fresh is not None and (not fresh.size or self.is_temporary(name))

    def may_replace(self, uid: int, file: int, rights: int) -> bool:
        """Returns whether the user may rename another file over this one without the overwrite right, because this one
        is empty.
        """
        return (fresh := self._own(uid, file, rights)) is not None and not fresh.size

    def may_continue(self, uid: int, file: int, rights: int) -> bool:
        """Returns whether an upload that has synced the file may publish it again without the overwrite right."""
        return self._own(uid, file, rights, True) is not None

    def _own(self, uid: int, file: int, rights: int, is_being_written: bool = False) -> Fresh | None:
        fresh = self.get(file, is_being_written=is_being_written) if rights & WRITE else None
        return fresh if fresh is not None and fresh.uid == fresh.maker == uid else None

    # --- apply ---------------------------------------------------------------------------------------------------
    def created(self, principal: Principal, file: int, name: bytes, rights: int) -> None:
        """Like `published`, for a new file that has no row yet, while neither rules nor retention apply."""
        if rights != ALL:
            period_ms = TEMPORARY_MS if self.is_temporary(name) else FRESH_MS
            self._state.db.execute(
                "INSERT INTO fresh VALUES (?,?,?,?,?,?)",
                (file, file, principal.uid, principal.session, period_ms, self._state.stamp_ms + period_ms),
            )

    def published(self, principal: Principal, file: int, name: bytes, rights: int) -> bool:
        """Marks the file's current content as a fresh upload. This is skipped if it cannot matter: when the user has
        all rights, no rules exist, and retention does not watch the tree. Returns whether it was marked.
        """
        may_have_rows = self._state.cache.may_have_rows
        if rights == ALL and not (may_have_rows["rules"] or may_have_rows["policies"]):
            return False
        if self.is_on and (rights != ALL or self._has_rules() or self._policies.watches(file)):
            self._put(file, principal.uid, principal.session, TEMPORARY_MS if self.is_temporary(name) else FRESH_MS)
            return True
        return False

    def renamed(self, principal: Principal, file: int, source: bytes, parent: int, target: bytes) -> None:
        """Updates a fresh upload after a user has renamed it. The period restarts when the file gets its final name."""
        self.blocks.renamed(principal, file, (parent, target))
        fresh = self.get(file)
        if fresh is None:
            return
        if fresh.uid != principal.uid or (self.is_temporary(target) and not self.is_temporary(source)):
            self.forget(file)
        elif self.is_temporary(source) and not self.is_temporary(target):
            self._put(file, principal.uid, principal.session, FRESH_MS)

    def delivered_empty(self, file: int, uid: int) -> None:
        """Records that a rule has delivered this user's empty upload as `file`. The uid is stored negated, so that it
        gives the user no rights to the file.
        """
        self._put(file, -uid, 0, FRESH_MS)

    def is_placeholder(self, file: int, uid: int) -> bool:
        """Returns whether the file is an empty upload of this user that a rule has recently delivered."""
        return (fresh := self.get(file)) is not None and fresh.uid == -uid

    def forget(self, file: int) -> None:
        """Ends the period in which the file is fresh."""
        if self._state.cache.may_have_rows["fresh"]:
            self._state.db.execute("DELETE FROM fresh WHERE file = ?", (file,))

    def sweep(self) -> bool:
        """Deletes expired rows. Returns True if there may be more."""
        now_ms = self._state.stamp_ms
        left = EXPIRE_AT_ONCE
        for comparison, bound_ms in (("<", now_ms), (">", now_ms + 2 * TEMPORARY_MS)):  # an OR would scan the index
            left -= self._state.db.execute(
                f"DELETE FROM fresh WHERE file IN (SELECT file FROM fresh f WHERE until_ms {comparison} ? AND "
                "NOT EXISTS (SELECT 1 FROM uploads u WHERE u.file = f.file AND u.file > 0) ORDER BY until_ms, file "
                "LIMIT ?)",
                (bound_ms, left),
            ).rowcount
        return not left

    def _has_rules(self) -> bool:
        state = self._state
        return state.cache.may_have_rows["rules"] and bool(state.db.execute("SELECT 1 FROM rules LIMIT 1").fetchone())

    def _put(self, file: int, uid: int, session: int, period_ms: int) -> None:
        self._state.db.execute(
            "INSERT OR REPLACE INTO fresh SELECT id, version, ?, ?, ?, ? FROM inodes WHERE id = ?",
            (uid, session, period_ms, self._state.stamp_ms + period_ms, file),
        )
