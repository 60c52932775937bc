"""Chooses which line to measure because sessions are relayed over it. Pure: the caller supplies the time.

Late copies reveal a slow line only during large uploads. Without this, downloads would be relayed over one forever.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping

from raftmft.coordination.swim import LoadReport

EVERY_S = 3.0
"""At most one line is measured within this time."""
AGAIN_S = 10.0
"""A known line is measured again after another relay and this time, if the member is busy."""
BUSY_BYTES_PER_S = 64 << 10
"""A member is busy once its clients exceed this rate."""


class RelayLines:
    """The caller adds each member to which it relays a session to `used`."""

    def __init__(self) -> None:
        self.used: set[str] = set()
        self._chosen_s: dict[str, float] = {}

    def take_due(self, known: Collection[str], loads: Mapping[str, LoadReport], now_s: float) -> str | None:
        """Returns the member whose line should be measured now, if any. `known` has those with a measured rate."""
        if not self.used or now_s - max(self._chosen_s.values(), default=-math.inf) < EVERY_S:
            return None
        self.used.intersection_update(loads)
        self._chosen_s = {member: self._chosen_s.get(member, -math.inf) for member in loads}
        due = [
            member
            for member in sorted(self.used)
            if now_s - self._chosen_s[member] >= AGAIN_S
            and (member not in known or loads[member].bytes_per_s >= BUSY_BYTES_PER_S)
        ]
        if chosen := min(due, key=self._chosen_s.__getitem__, default=None):
            self.used.remove(chosen)
            self._chosen_s[chosen] = now_s
        return chosen
