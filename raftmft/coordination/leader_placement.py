"""Decides when a leader that is distant or a witness hands over, and to whom. Pure: the caller supplies the time."""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping

from raftmft.coordination.distance import Distances
from raftmft.coordination.swim import LoadReport

PATIENCE_S = 3.0
"""How long the leader must have been distant, and its successor suitable."""

# The time between one member's attempts doubles within these limits. It is reset after twice the maximum.
MIN_PAUSE_S = 10.0
MAX_PAUSE_S = 3600.0


class LeaderPlacement:
    """One member's decisions. Call `successor` periodically while it leads."""

    def __init__(self) -> None:
        self._term = self._kept_term = -1
        self._suitable_since_s: dict[str, float] = {}
        self._tried_s = -math.inf
        self._pause_s = 0.0

    def keep(self, term: int, distances: Distances, *, is_witness: bool = False) -> None:
        """Records that an administrator chose this member. If it would hand over now, it leads for the term instead."""
        if is_witness or distances.me in distances.distant:
            self._kept_term = term

    def successor(
        self,
        term: int,
        distances: Distances,
        loads: Mapping[str, LoadReport],
        working_voters: Collection[str],
        now_s: float,
    ) -> str | None:
        """Returns the member that should take over now, if any. `loads` has those of the live members."""
        is_upgrading = len({load.version for load in loads.values()}) > 1
        witnesses = {member for member, load in loads.items() if load.mode == "witness"}
        is_distant = distances.me in distances.distant
        # A near witness is a better leader than a distant member.
        unsuitable = distances.distant if is_distant else distances.distant | witnesses
        should_hand_over = distances.me in unsuitable and term != self._kept_term and not is_upgrading
        since_s = self._suitable_since_s if term == self._term else {}
        self._term = term
        self._suitable_since_s = {
            voter: since_s.get(voter, now_s)
            for voter in working_voters
            if should_hand_over and voter not in unsuitable and _can_lead(loads.get(voter))
        }
        ready = [voter for voter, at_s in self._suitable_since_s.items() if now_s - at_s >= PATIENCE_S]
        waited_s = now_s - self._tried_s
        if not ready or waited_s < self._pause_s:
            return None
        self._pause_s = MIN_PAUSE_S if waited_s > 2 * MAX_PAUSE_S else min(MAX_PAUSE_S, 2 * self._pause_s)
        self._tried_s = now_s
        return min(ready, key=lambda voter: (voter in witnesses, distances.to_majority_s.get(voter, 0.0)))


def _can_lead(load: LoadReport | None) -> bool:
    """Returns whether the member would keep the leadership, instead of passing it on for another reason."""
    return (
        load is not None
        and load.position is not None
        and load.mode not in ("draining", "leaving")
        and not load.has_broken_link
        and not load.shortage
    )
