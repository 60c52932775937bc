"""The timestamp that the leader writes into entries: the median of the voters' clocks, so that no single clock decides.

Followers report their clock in each acknowledgment, and the leader records each offset from its own monotonic clock.
With an even number of voters, the lower median is used, so a clock that is ahead never wins a tie. A clock that is
behind can at worst make time stand still, because entries are applied with the greatest stamp so far. Message latency
is ignored.
"""

from __future__ import annotations

from collections.abc import Callable, Collection

HEARD_WITHIN_S = 5.0
"""A clock that was last reported longer ago than this is ignored, because it may have been changed since."""


class Clocks:
    """The voters' clocks as the leader knows them. `wall_ms` returns this member's clock, in ms since 1970."""

    def __init__(self, wall_ms: Callable[[], int]) -> None:
        self._wall_ms = wall_ms
        self._heard: dict[str, tuple[float, float]] = {}
        """For each member, when it last reported its clock, and that clock's offset from the monotonic one in ms."""

    def heard(self, member: str, clock_ms: int, now_s: float) -> None:
        """Records that `member` reported the time `clock_ms`. `now_s` is the local monotonic clock."""
        self._heard[member] = (now_s, clock_ms - 1000 * now_s)

    def stamp_ms(self, voters: Collection[str], me: str, now_s: float) -> int | None:
        """Returns the median of the voters' clocks, or None unless a majority of them is known."""
        fresh = [
            1000 * now_s + offset_ms
            for member, (heard_s, offset_ms) in self._heard.items()
            if member in voters and now_s - heard_s <= HEARD_WITHIN_S
        ]
        if me in voters:
            fresh.append(self._wall_ms())
        if 2 * len(fresh) <= len(voters):
            return None
        fresh.sort()
        return max(0, round(fresh[(len(fresh) - 1) // 2]))

    def own_ms(self) -> int:
        """Returns this member's clock, or 0 if it is before 1970."""
        return max(0, self._wall_ms())
