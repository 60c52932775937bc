"""Decides which member of a pair opens their peer link. Pure: the caller supplies the time.

Normally, the member with the greater id dials. That is not enough for a member that was removed, or whose certificate
was revoked, while it was offline. The others never dial it, so it would never learn that it is not listed. A member
that has had no links to a majority for ALONE_S therefore dials all members that it knows. The condition is a majority
rather than any link, because two excluded members may still be linked to each other. It needs a majority of both the
members and the voters, because any number of non-voters can be excluded while they are offline.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable

ALONE_S = 3.0
"""Long enough for a normal start, even of all members together, and for a broken link to be restored."""
MAX_BACKOFF_S = 0.5
MAX_ALONE_BACKOFF_S = 5.0

log = logging.getLogger(__name__)


class DialSchedule:
    """Decides which members `me` dials. Call `wanted` at short intervals, because it tracks the time in isolation."""

    def __init__(self, me: str, voters: Callable[[], Iterable[str]] = tuple, *, alone_s: float = ALONE_S) -> None:
        self._me = me
        self._voters = voters
        self.alone_s = alone_s
        self._alone_since: float | None = None
        self._has_logged = False

    def is_mine(self, member: str) -> bool:
        """Returns whether `me` is the one that normally dials `member`."""
        return member < self._me

    def wanted(self, now: float, known: Iterable[str], linked: Iterable[str], *, is_moved: bool) -> set[str]:
        """Returns the `known` members that should be dialed. Members that are already linked are not dialed out of
        turn.
        """
        others = set(known) - {self._me}
        up = set(linked)
        groups = (others | {self._me}, set(self._voters()))
        reached = up | {self._me}
        has_majorities = all(2 * len(group & reached) > len(group) for group in groups if group)
        if has_majorities:
            self._alone_since = None
            self._has_logged = False
        elif self._alone_since is None:
            self._alone_since = now
        is_alone = self._alone_since is not None and now - self._alone_since >= self.alone_s
        if is_alone and not self._has_logged:
            self._has_logged = True
            log.info("no links to a majority for %g s: dialing all known members", self.alone_s)
        return {m for m in others if self.is_mine(m) or ((is_alone or is_moved) and m not in up)}

    def backoff_max_s(self, member: str, *, is_moved: bool) -> float:
        """Returns the longest pause between attempts. Dialing out of turn for lack of a majority uses longer pauses."""
        return MAX_BACKOFF_S if is_moved or self.is_mine(member) else MAX_ALONE_BACKOFF_S
