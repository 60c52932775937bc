"""Keeps entries of the trash for a minimum period, whatever the tree's policy says. Requires feature level 13.

Each entry has a reason, an earliest purge and an audience. An ordinary one is purged after the tree's trash period,
and is visible to everyone who may read its path (user_trash.py). One with a Reason is *protected*: its `gone_ms` is the
end of its minimum period, and purging, eviction, the limit of copies and disk pressure all skip trash whose `gone_ms`
is in the future. At that end, `gone_ms` returns to the time of the deletion, so the longer of the two periods applies.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import StrEnum
from typing import NamedTuple

from raftmft.core.retention.enforcement.policies import RESTORABLE_MS, Policies

_PROTECT = "INSERT OR REPLACE INTO protected_trash SELECT version, tree, ?, gone_ms FROM kept WHERE version = ?"
_PROTECT_WITH_REASON = _PROTECT.replace("gone_ms", "gone_ms, ?")


class Reason(StrEnum):
    """Why an entry has a minimum period. The values are stored from feature level 16."""

    NONE = ""
    DOWNLOADED = "downloaded"
    SUPERSEDED = "superseded"
    INTERRUPTED = "interrupted upload"
    IMPORT_REMOVED = "import removed"
    RECALLED = "recalled"
    POLICY_CHANGED = "policy changed"


class MinimumPeriod(NamedTuple):
    """How long an entry is kept at least, and why. Longer periods compare as greater."""

    period_ms: int
    reason: Reason


NO_MINIMUM = MinimumPeriod(0, Reason.NONE)
AFTER_POLICY_CHANGE = MinimumPeriod(RESTORABLE_MS, Reason.POLICY_CHANGED)


class MinimumPeriods:
    """Begins, ends and reports the minimum periods."""

    def __init__(self, policies: Policies) -> None:
        self._policies = policies
        self._rows = policies.rows

    def earliest_purge(self, version: int) -> tuple[int | None, str]:
        """Returns the date in milliseconds from which kept content is due, or None for a version, which lasts as long
        as its file. Also returns the Reason of protected trash. Other trash may give way earlier.
        """
        reason_column = "reason" if self._policies.is_level_16 else "NULL"
        query = (
            f"SELECT k.tree, gone_ms, coalesce(deleted_ms, gone_ms), {reason_column}, stamp_ms - clock_ms "
            "FROM retention, kept k LEFT JOIN protected_trash USING (version) WHERE version = ? AND file = 0"
        )
        rows = self._rows(query, version) if self._policies.is_level_13 else []
        for tree, gone_ms, deleted_ms, reason, offset_ms in rows:
            if policy := self._policies.get(tree):
                return offset_ms + max(gone_ms, deleted_ms + policy.kept_ms(deleted_ms)), reason or ""
        return None, ""

    # --- apply ---------------------------------------------------------------------------------------------------
    def begin(self, versions: Iterable[int], minimum: MinimumPeriod) -> None:
        """Turns kept content into protected trash. A longer period that it already has remains."""
        now_ms = self._policies.clock_ms()
        for version in versions:
            self._rows(
                "UPDATE kept SET file = 0, gone_ms = max(gone_ms, ?1) WHERE version = ?2 AND (file OR gone_ms < ?1)",
                now_ms + minimum.period_ms,
                version,
            )
            if self._policies.is_level_16:
                self._rows(_PROTECT_WITH_REASON, now_ms, minimum.reason.value, version)
            else:
                self._rows(_PROTECT, now_ms, version)

    def end_due(self, tree: int, now_ms: int, most: int) -> None:
        """Turns up to `most` entries whose period has ended into ordinary trash."""
        for version, deleted_ms in self._rows(
            "SELECT version, deleted_ms FROM protected_trash WHERE tree = ? AND until_ms <= ? "
            "ORDER BY until_ms, version LIMIT ?",
            tree,
            now_ms,
            most,
        ):
            self._rows("UPDATE kept SET gone_ms = ? WHERE version = ?", deleted_ms, version)
            self._rows("DELETE FROM protected_trash WHERE version = ?", version)
