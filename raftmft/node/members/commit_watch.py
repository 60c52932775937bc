"""Notices that the cluster cannot commit, although a majority answers. Pure: the caller supplies the time."""

from __future__ import annotations

from collections.abc import Callable

from raftmft.raft.replica import RaftStatus

BLOCKED_S = 5.0
"""Longer than an election, and than the deadline of an operation."""
MAX_STEP_S = 1.0
"""The most that one observation adds, so that a pause of this process does not count."""


class CommitWatch:
    """Measures for how long the cluster has been unable to commit.

    An entry that stays uncommitted is direct evidence. An idle cluster has none, so its voters' health decides:
    `can_acknowledge(voter)` returns whether that member would store a new entry, however slowly. Any commit resets the
    measurement.
    """

    def __init__(self, can_acknowledge: Callable[[str], bool]) -> None:
        self._can_acknowledge = can_acknowledge
        self._stuck_at_index: int | None = None
        self._stuck_s = 0.0
        self._observed_at = 0.0

    def observe(self, status: RaftStatus, now: float) -> None:
        """Takes a sample. It should be called at least once a second."""
        step_s = min(MAX_STEP_S, now - self._observed_at)
        self._observed_at = now
        voters = status.configuration.voters
        is_stuck = status.last_index > status.commit_index or 2 * sum(map(self._can_acknowledge, voters)) <= len(voters)
        is_still_stuck = is_stuck and status.commit_index == self._stuck_at_index
        self._stuck_s = self._stuck_s + step_s if is_still_stuck else 0.0
        self._stuck_at_index = status.commit_index if is_stuck else None

    def is_blocked(self, commit_index: int) -> bool:
        """Returns whether nothing could be committed for BLOCKED_S, given the current commit index."""
        return self._stuck_s >= BLOCKED_S and commit_index == self._stuck_at_index
