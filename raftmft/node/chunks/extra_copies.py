"""Makes an upload wait for more copies than the write quorum, where the voters tolerate more failures than that covers.

Five voters tolerate two failures, but the write quorum of three copies is two. A file that was just acknowledged could
then be on exactly the two members that fail. Its chunks therefore wait for a third copy, on an owner or a stand-in.

The extra copies never fail an upload. If too few members work, or after PATIENCE_S, the write quorum is sufficient.
This member then reports that it is *short*, which lowers the tolerance in `status` until the owners report the gap.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable

import trio

from raftmft.core.members.placement import Members

# A put is reported as short (WARN_S) before it gives up (PATIENCE_S), so that all members know of it by the time it is
# acknowledged.
WARN_S = 6.0
PATIENCE_S = 10.0

REPORTED_S = 10.0
"""How long the report lasts. The owners' repairers notice a missing copy within that time."""


class ExtraCopies:
    """`goal()` returns the copies that a new chunk should have. `can_take(member)` is whether one can store it now."""

    def __init__(
        self,
        me: str = "",
        goal: Callable[[], int] = lambda: 0,
        storing: Callable[[], Members] = tuple,
        can_take: Callable[[str], bool] = lambda _: True,
    ) -> None:
        self._me = me
        self._goal = goal
        self._storing = storing
        self._can_take = can_take
        self._short_uploads: set[object] = set()
        self._short_until = -math.inf

    @property
    def is_short(self) -> bool:
        """Whether a running or recent upload has a chunk with fewer copies than the goal."""
        return bool(self._short_uploads) or trio.current_time() < self._short_until

    def needed(self, quorum: int, own: int, began: float, upload: object = None) -> int:
        """Returns the copies to await, including the `own` one (0 or 1), for a put that `began` at this trio time.

        If an `upload` is given, `ended` must be called for it later.
        """
        goal = self._goal()
        if goal <= quorum:
            return quorum
        now = trio.current_time()
        possible = own + sum(member.id != self._me and self._can_take(member.id) for member in self._storing())
        if possible < goal or now - began >= WARN_S:
            self._short_until = now + REPORTED_S
            if upload is not None:
                self._short_uploads.add(upload)
        return quorum if now - began >= PATIENCE_S else max(quorum, min(goal, possible))

    def needed_of(self, owners: Iterable[str], quorum: int) -> int:
        """Returns how many owners must confirm a chunk that is deduplicated."""
        goal = self._goal()
        return quorum if goal <= quorum else max(quorum, min(goal, sum(map(self._can_take, owners))))

    def ended(self, upload: object) -> None:
        """Records that an upload was published or aborted."""
        if upload in self._short_uploads:
            self._short_uploads.remove(upload)
            self._short_until = trio.current_time() + REPORTED_S
