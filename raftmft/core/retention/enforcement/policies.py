"""The retention policy of each tree, and the clock that measures retention periods.

The state's time immediately follows the leader's clock forward, and never goes back. If retention used it, a clock that
is wrong by a year would unprotect and delete a year's files, and then nothing would expire for a year. Retention
therefore has its own clock. It adds up the intervals between the leader's timestamps, and counts at most MAX_GAP_MS of
each interval. The leader advances it at least every TICK_MS.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from raftmft.core.command import AUTOMATION, FULL_BACKUPS, RELEASE_0_4, RELEASE_0_5, RELEASE_0_7, SAFE_TRASH
from raftmft.core.identity.access.fields import REQUEST
from raftmft.core.identity.access.private_storage import STORAGE_NAME
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import State

TICK_MS = 60_000
MAX_GAP_MS = 600_000
GRACE_MS = 3_600_000
"""The time that a client has for the steps around an upload: removing the old file, renaming the new one, and setting
its times.
"""
RESTORABLE_MS = 86_400_000
"""If an existing file expires within this period after a policy was set or shortened, it can be restored for the same
period.
"""
FOREVER_S = 365_000 * 86_400
MAX_VERSIONS = 100
NO_TRASH = -1
"""The `trash_s` of a tree to which no default applies. Requires feature level 16."""
REMOVED_MARK = ":removed:"
"""Is in the path of a removed home or folder, like /acme:removed:17 (removed_trees.py)."""
_STORAGE_PREFIX = f"/{STORAGE_NAME.decode()}/"
OFF: dict[str, Any] = {
    "expire_s": 0,
    "archive": "",
    "versions": 0,
    "trash_s": 0,
    "max_kept_bytes": 0,
    "write_once_s": 0,
}
"""The settings of a policy in which everything is turned off."""


class TreePolicy(NamedTuple):
    """The retention state of a tree. It exists while the tree has retention settings, a legal hold or kept content.

    Adding `offset_ms` to a date from before the policy existed converts that date to the retention clock. Files with a
    version above `scanned` have not been updated for the latest policy change yet; None means that all files have.

    `default_trash_s` applies while `trash_s` is 0 (default_trash.py). Trash from up to `former_until_ms`, when the
    period was shortened, is kept for at least `former_trash_s`. If that was the tree's own period, this grace lasts
    only until `former_ends_ms`.
    """

    tree: int
    path: str
    offset_ms: int
    expire_s: int = 0
    archive: str = ""
    versions: int = 0
    trash_s: int = 0
    max_kept_bytes: int = 0
    write_once_s: int = 0
    holds: int = 0
    kept_files: int = 0
    kept_bytes: int = 0
    scanned: int | None = 0
    default_trash_s: int = 0
    former_trash_s: int = 0
    former_until_ms: int = -1
    default_max_bytes: int = 0
    former_ends_ms: int | None = None

    @property
    def terms(self) -> dict[str, Any]:
        """The settings that administrators can change."""
        return {term: getattr(self, term) for term in OFF}

    @property
    def is_removed(self) -> bool:
        """Whether the home or folder has been removed, so that only its trash is left."""
        return REMOVED_MARK in self.path

    @property
    def life_ms(self) -> int:
        """The age at which a file expires, or 0 if files never expire."""
        return self.expire_s and 1000 * max(self.expire_s, self.write_once_s)

    @property
    def trash_ms(self) -> int:
        """How long trash is kept. If the policy keeps versions, this is at least GRACE_MS, so that the versions survive
        when a client removes a file before it uploads the replacement.
        """
        period_ms = 1000 * self.trash_period_s
        return max(period_ms, GRACE_MS) if self.versions else period_ms

    @property
    def trash_period_s(self) -> int:
        """The tree's own trash period, or else its default."""
        return 0 if self.trash_s == NO_TRASH else self.trash_s or self.default_trash_s

    @property
    def has_default_trash(self) -> bool:
        """Whether the trash is a default one, which gives way to uploads and keeps a limited number of copies."""
        return not self.trash_s and bool(self.default_trash_s or self.former_trash_s)

    @property
    def limit_bytes(self) -> int:
        """The tree's own limit for kept content, or else that of its default trash. 0 means no limit."""
        return self.max_kept_bytes or (0 if self.trash_s else self.default_max_bytes)

    def kept_ms(self, gone_ms: int) -> int:
        """Returns how long the trash with this `gone_ms` is kept."""
        former_ms = 1000 * self.former_trash_s if gone_ms <= self.former_until_ms else 0
        if self.former_ends_ms is not None:
            former_ms = min(former_ms, self.former_ends_ms - gone_ms)
        return max(self.trash_ms, former_ms)

    def former_s_at(self, now_ms: int) -> int:
        """Returns the former trash period, or 0 if it no longer keeps anything."""
        has_ended = self.former_ends_ms is not None and self.former_ends_ms <= now_ms
        return 0 if has_ended or self.former_until_ms + 1000 * self.former_trash_s <= now_ms else self.former_trash_s

    def overdue_at(self, now_ms: int) -> str:
        """Returns an SQL condition that is true for the trash whose `kept_ms` has passed."""
        is_past_former = f"gone_ms > {self.former_until_ms} OR gone_ms <= {now_ms - 1000 * self.former_s_at(now_ms)}"
        return f"(file = 0 AND gone_ms <= {now_ms - self.trash_ms} AND ({is_past_former}))"

    def with_terms(self, terms: dict[str, Any], now_ms: int | None) -> TreePolicy:
        """Returns the policy with these settings. An explicit trash period also applies to a former default's trash.

        Existing trash keeps a longer period for RESTORABLE_MS from `now_ms`, which is None below feature level 16.
        """
        new = self._replace(**terms)
        is_shorter = new.trash_ms < self.trash_ms
        if now_ms is None or not self.kept_files:
            return new._replace(former_trash_s=0, former_until_ms=-1) if "trash_s" in terms else new
        if is_shorter:
            former_s = max(self.trash_ms // 1000, self.former_s_at(now_ms))
            return new._replace(former_trash_s=former_s, former_until_ms=now_ms, former_ends_ms=now_ms + RESTORABLE_MS)
        if "trash_s" in terms and self.former_trash_s and self.former_ends_ms is None:
            return new._replace(former_ends_ms=now_ms + RESTORABLE_MS)
        return new


class FilePolicy(NamedTuple):
    """What a tree's policy means for a new file.

    In a tree that `is_watched`, retention needs to know the age and author of each file, and whether it is being
    written. From feature level 16, a mere trash needs none of that, which keeps uploads cheap under the default.
    """

    is_watched: bool = False
    has_history: bool = False


class Policies:
    """Reads and writes the policies. Below feature level 5, there are none."""

    def __init__(self, state: State, settings: ClusterSettings) -> None:
        self._state = state
        self._settings = settings

    @property
    def is_level_7(self) -> bool:
        """Whether the cluster is at feature level 7 or above."""
        return self._settings.level >= SAFE_TRASH

    @property
    def is_level_9(self) -> bool:
        """Whether the cluster is at feature level 9 or above."""
        return self._settings.level >= FULL_BACKUPS

    @property
    def is_level_13(self) -> bool:
        """Whether the cluster is at feature level 13 or above."""
        return self._settings.level >= RELEASE_0_4

    @property
    def is_level_16(self) -> bool:
        """Whether the cluster is at feature level 16 or above."""
        return self._settings.level >= RELEASE_0_7

    def rows(self, query: str, *values: Any) -> list[Any]:
        """Runs a statement on the retention tables and returns its rows. Below feature level 5, it returns no rows."""
        return self._state.db.execute(query, values).fetchall() if self._settings.level >= AUTOMATION else []

    def all(self) -> list[TreePolicy]:
        """Returns all policies, ordered by path."""
        return [TreePolicy(*row) for row in self.rows("SELECT * FROM policies ORDER BY path")]

    def count(self) -> int:
        """Returns the number of policies. SQLite counts them by the page, without reading rows."""
        return sum(count for (count,) in self.rows("SELECT count(*) FROM policies"))

    def trees(self, *, only_changed: bool = False) -> list[int]:
        """Returns the trees that have a policy, or only those whose files have not been updated for a change."""
        return [tree for (tree,) in self.rows("SELECT tree FROM policies" + " WHERE scanned NOT NULL" * only_changed)]

    def over_default_limit(self) -> list[int]:
        """Returns the trees that keep more than the limit of the default trash."""
        query = "SELECT tree FROM policies WHERE default_max_bytes AND kept_bytes > default_max_bytes AND NOT trash_s"
        is_known = self._settings.level >= RELEASE_0_5
        return [tree for (tree,) in self.rows(f"{query} AND NOT max_kept_bytes")] if is_known else []

    def get(self, tree: int) -> TreePolicy | None:
        """Returns the policy of a home or folder, or None."""
        if self._settings.level < AUTOMATION:
            return None
        rows = self._state.cache.select("policies", "SELECT * FROM policies WHERE tree = ?", tree)
        return TreePolicy(*rows[0]) if rows else None

    def over(self, inode: int) -> TreePolicy | None:
        """Returns the policy of the tree that contains an inode, or None."""
        if not self._state.cache.may_have_rows["policies"]:
            return None
        rows = self.rows("SELECT p.* FROM inodes i JOIN policies p ON p.tree = i.uid WHERE i.id = ?", inode)
        return TreePolicy(*rows[0]) if rows else None

    def for_files(self, tree: int) -> FilePolicy:
        """Returns what the policy of a home or folder means for a new file. The result is cached."""
        cache = self._state.cache
        if tree in cache.policies:
            cached: FilePolicy = cache.policies[tree]
            return cached
        found = FilePolicy()
        if (policy := self.get(tree)) is not None:
            needs_ages = any((policy.holds, policy.expire_s, policy.write_once_s, policy.versions, policy.limit_bytes))
            found = FilePolicy(needs_ages or not self.is_level_16, bool(policy.trash_ms) and self.is_level_9)
        cache.keep(cache.policies, tree, found)
        return found

    def watches(self, inode: int) -> bool:
        """Returns whether the tree that contains an inode is watched; see FilePolicy."""
        if not self._state.cache.may_have_rows["policies"]:
            return False
        row = self._state.db.execute("SELECT uid FROM inodes WHERE id = ?", (inode,)).fetchone()
        return row is not None and self.for_files(row[0]).is_watched

    def ensure_over(self, inode: int) -> TreePolicy:
        """Like `over`, but gives the tree a policy without settings if it has none, so that it can have trash."""
        if (policy := self.over(inode)) is None:
            ((tree,),) = self.rows("SELECT uid FROM inodes WHERE id = ?", inode)
            policy = TreePolicy(tree, self.path_of(tree), self.clock_ms() - self._state.stamp_ms, scanned=None)
            self.put(policy)
        return policy

    def path_of(self, tree: int) -> str:
        """Returns the path by which administrators name a home or folder."""
        query = (
            "SELECT '/' || name FROM users WHERE uid = ?"
            if tree > 0
            else "SELECT '/:' || name FROM folders WHERE id = ?"
        )
        rows = self.rows(query, tree) or self.rows("SELECT path FROM policies WHERE tree = ?", tree)  # it was removed
        return str(rows[0][0])

    def storage_of(self, tree: int) -> int:
        """Returns the directory of a home's private storage, or 0. Policies do not expire its files."""
        rows = self._settings.level >= RELEASE_0_5 and self.rows(
            "SELECT inode FROM sending_owners JOIN users USING (uid) JOIN dentries d ON parent = home "
            "WHERE uid = ? AND d.name = ?",
            tree,
            STORAGE_NAME,
        )
        return int(rows[0][0]) if rows else 0

    def skips_trash(self, tree: int, path: str) -> bool:
        """Below feature level 16, private storage has no trash, unless a request has received the only copy there."""
        return (
            path.startswith(_STORAGE_PREFIX)
            and not self.is_level_16
            and bool(self.storage_of(tree))
            and not self.rows(
                "SELECT 1 FROM sendings WHERE id = ? AND uid = ? AND kind = ?", path.split("/")[2], tree, REQUEST
            )
        )

    def put(self, policy: TreePolicy) -> None:
        """Stores a policy, replacing the previous one of its tree."""
        row: tuple[Any, ...] = policy
        for level, first_field in ((RELEASE_0_7, "former_ends_ms"), (RELEASE_0_5, "default_trash_s")):
            if self._settings.level < level:
                row = policy[: TreePolicy._fields.index(first_field)]
        self.rows(f"INSERT OR REPLACE INTO policies VALUES ({','.join('?' * len(row))})", *row)

    def remove(self, tree: int) -> None:
        """Deletes the policy of a tree that has no settings, holds or kept content left."""
        self.rows("DELETE FROM policies WHERE tree = ?", tree)
        if self.is_level_7:
            self.rows("DELETE FROM expiry_grace WHERE tree = ?", tree)

    def count_kept(self, tree: int, files: int, size: int) -> None:
        """Adds to the tree's totals of kept files and bytes. The amounts can be negative."""
        self.rows(
            "UPDATE policies SET kept_files = kept_files + ?, kept_bytes = kept_bytes + ? WHERE tree = ?",
            files,
            size,
            tree,
        )

    def delete_kept(self, tree: int, version: int, size: int) -> None:
        """Deletes a version or an entry of the trash, and takes it out of the tree's totals."""
        self.rows("DELETE FROM kept WHERE version = ?", version)
        self.count_kept(tree, -1, -size)

    def clock_ms(self) -> int:
        """Advances the retention clock to the entry that is being applied, and returns its time."""
        assert self._settings.level >= AUTOMATION, "the retention clock does not exist yet"
        ((clock, before),) = self._state.cache.select("retention", "SELECT clock_ms, stamp_ms FROM retention")
        gap = self._state.stamp_ms - before
        if not -MAX_GAP_MS <= gap <= 0:  # a small step back is ignored, because jitter would otherwise accumulate
            clock += max(0, min(gap, MAX_GAP_MS))
            self.rows("UPDATE retention SET clock_ms = ?, stamp_ms = ?", clock, self._state.stamp_ms)
        return int(clock)


def period_text(seconds: int, minutes: str = "min") -> str:
    """Formats a period as administrators type it, such as "30d", "forever" or "off". Stored texts use "m"."""
    if seconds in (NO_TRASH, 0, FOREVER_S):
        return "forever" if seconds == FOREVER_S else "off"
    return next(
        f"{seconds // unit}{word}"
        for unit, word in ((86_400, "d"), (3600, "h"), (60, minutes), (1, "s"))
        if seconds % unit == 0
    )
