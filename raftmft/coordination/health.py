"""The one measure of a member's health, from the work that it completes. Pure: the caller supplies the time."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum


class Condition(StrEnum):
    """Whether a member does its work, and if not, what is wrong."""

    HEALTHY = "healthy"
    BEHIND = "behind"
    """It answers, but does not follow the leader, or has not applied what was committed some seconds ago."""
    SLOW = "slow"
    """One of its disks takes much longer than those of a majority."""
    STALLED = "stalled"
    """One of its disks completes nothing."""
    UNREACHABLE = "unreachable"
    """There is no recent report from it."""


@dataclass(frozen=True, slots=True)
class Health:
    """A member's condition. The times are None if they are unknown, as for the disks of a member before 0.5.0."""

    condition: Condition = Condition.HEALTHY
    reason: str = ""
    """A clause such as "its log disk takes 3.0 s per sync, against 2 ms on a majority". Empty if it is healthy."""
    log_sync_s: float | None = None
    content_sync_s: float | None = None
    lag_s: float | None = None
    """How long ago the oldest entry that it has not applied was committed."""

    @property
    def is_working(self) -> bool:
        """Whether the cluster can rely on this member."""
        return self.condition is Condition.HEALTHY
