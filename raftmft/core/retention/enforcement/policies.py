"""The policy of each tree, and the clock by which its periods run.

The state's time follows the members' clocks forward at once, and never comes back. By it, one wrong year would unlock
and delete a year's files, and then nothing for a year. So retention has a clock of its own, which adds up the time
between the leader's stamps, and believes no more than MAX_GAP_MS of one gap. The leader has it read every TICK_MS.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from raftmft.core.command import FIFTH, SEVENTH
from raftmft.core.settings import Settings
from raftmft.core.state import State

TICK_MS = 60_000
MAX_GAP_MS = 600_000
GRACE_MS = 3_600_000
"""What a client may take for the steps around an upload: remove the old file, rename the new one, set its times."""
RESTORABLE_MS = 86_400_000
"""For so long after a policy was set or shortened, the existing files that it deletes stay restorable for so long."""
FOREVER_S = 365_000 * 86_400
MAX_VERSIONS = 100
OFF: dict[str, Any] = {
    "expire_s": 0, "archive": "", "versions": 0, "trash_s": 0, "max_kept_bytes": 0, "write_once_s": 0}
"""The terms of a policy that says nothing."""


class Policy(NamedTuple):
    """A tree has one while it has terms, a hold, or something kept. `offset_ms` turns a date from before that into a
    time of the clock. Files with a version above `scanned` are still to be brought in line; None: there are none.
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

    @property
    def terms(self) -> dict[str, Any]:
        """What administrators have set."""
        return {term: getattr(self, term) for term in OFF}

    @property
    def life_ms(self) -> int:
        """The age at which a file expires; 0 for never."""
        return self.expire_s and 1000 * max(self.expire_s, self.write_once_s)

    @property
    def trash_ms(self) -> int:
        """How long trash stays. Versions wait there for the new file of a client that removes the old one first."""
        return max(1000 * self.trash_s, GRACE_MS if self.versions else 0)


class Policies:
    """There are none below the fifth feature level."""

    def __init__(self, state: State, settings: Settings) -> None:
        self._state, self._settings = state, settings

    @property
    def is_level_7(self) -> bool:
        """Whether the cluster is at feature level 7 or above."""
        return self._settings.level >= SEVENTH

    def rows(self, query: str, *values: Any) -> list[Any]:
        """The answer to a query that needs the level's tables."""
        return self._state.db.execute(query, values).fetchall() if self._settings.level >= FIFTH else []

    def all(self) -> list[Policy]:
        """By path."""
        return [Policy(*row) for row in self.rows("SELECT * FROM policies ORDER BY path")]

    def get(self, tree: int) -> Policy | None:
        """Of a home or folder."""
        rows = self.rows("SELECT * FROM policies WHERE tree = ?", tree)
        return Policy(*rows[0]) if rows else None

    def over(self, inode: int) -> Policy | None:
        """Of the tree that an inode is in."""
        rows = self.rows("SELECT p.* FROM inodes i JOIN policies p ON p.tree = i.uid WHERE i.id = ?", inode)
        return Policy(*rows[0]) if rows else None

    def put(self, policy: Policy) -> None:
        """In place of the one that its tree has."""
        self.rows(f"INSERT OR REPLACE INTO policies VALUES ({','.join('?' * len(policy))})", *policy)

    def remove(self, tree: int) -> None:
        """The tree has no terms, holds or kept content any more."""
        self.rows("DELETE FROM policies WHERE tree = ?", tree)
        if self.is_level_7:
            self.rows("DELETE FROM expiry_grace WHERE tree = ?", tree)

    def count_kept(self, tree: int, files: int, size: int) -> None:
        """Adds to what is kept there."""
        self.rows("UPDATE policies SET kept_files = kept_files + ?, kept_bytes = kept_bytes + ? WHERE tree = ?",
                  files, size, tree)

    def clock_ms(self) -> int:
        """Moves the clock on to the entry being applied, and reads it."""
        ((clock, before),) = self.rows("SELECT clock_ms, stamp_ms FROM retention")
        gap = self._state.stamp_ms - before
        if not -MAX_GAP_MS <= gap <= 0:  # a small step back is waited out, or jitter would add up
            clock += max(0, min(gap, MAX_GAP_MS))
            self.rows("UPDATE retention SET clock_ms = ?, stamp_ms = ?", clock, self._state.stamp_ms)
        return int(clock)


def period_text(seconds: int) -> str:
    """As it is typed: "30d", "forever", "off"."""
    if seconds in (0, FOREVER_S):
        return "forever" if seconds else "off"
    return next(f"{seconds // unit}{word}" for unit, word in ((86_400, "d"), (3600, "h"), (60, "m"), (1, "s"))
                if seconds % unit == 0)
