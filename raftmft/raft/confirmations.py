"""Has a majority of the voters confirm the current term, for linearizable reads (readindex.py).

A round asks only as many voters as the majority needs: those that answered first when everybody was last asked.
Everybody is asked if one of them is late, and once every REFRESH_S so that the choice follows changes in latency.

Rounds may overlap. A reply also confirms the earlier rounds of its term, because it was sent after they began.
"""

from __future__ import annotations

from raftmft.raft.engine import Engine
from raftmft.raft.messages import Confirm, Confirmed

REFRESH_S = 1.0


class Confirmations:
    """This member's rounds. `first` starts their numbering, and should differ from that of earlier runs."""

    def __init__(self, engine: Engine, first: int) -> None:
        self._engine = engine
        self._latest = Confirm(0, first)
        self._implicit: tuple[str, ...] = ()
        self._confirmed: dict[str, int] = {}  # the latest round that each member has confirmed
        self._quickest: dict[str, None] = {}  # an ordered set: the members in the order in which they replied
        self._ranked_from = first  # only replies from this round on show who is quickest
        self._refresh_at = 0.0

    def begin(self, implicit: tuple[str, ...], now: float) -> Confirm:
        """Starts a round for the current term, and returns it.

        The members in `implicit` confirm it in another way and are not asked. They must be the same throughout a term.
        """
        engine = self._engine
        term = engine.term()
        voters = engine.configuration.voters
        if term != self._latest.term:
            self._confirmed = {}
        round_ = self._latest = Confirm(term, self._latest.round + 1)
        self._implicit = implicit
        missing = self.missing(round_, voters)
        if missing <= 0:
            return round_
        chosen = [voter for voter in self._quickest if voter not in implicit and voter in voters][:missing]
        if now >= self._refresh_at or not all(map(engine.connected_to, chosen)):
            self.repeat(now)
        elif len(chosen) < missing:
            self._ask_everybody()
        else:
            for voter in chosen:
                engine.outbox.early(voter, round_)
        return round_

    def repeat(self, now: float) -> None:
        """Asks all voters that have not confirmed the latest round, and finds the quickest ones again."""
        self._quickest = {}
        self._ranked_from = self._latest.round
        self._refresh_at = now + REFRESH_S
        self._ask_everybody()

    def abandon(self) -> None:
        """Makes the next round ask everybody, because one was late."""
        self._refresh_at = 0.0

    def _ask_everybody(self) -> None:
        engine = self._engine
        latest = self._latest
        # Each follower begins with another voter, so that they do not all come to rely on the same ones.
        start = "" if engine.leader() == engine.member else engine.member
        for voter in sorted(engine.configuration.voters, key=lambda voter: voter < start):
            has_confirmed = voter in self._implicit or self._confirmed.get(voter) == latest.round
            if not has_confirmed and engine.connected_to(voter):
                engine.outbox.early(voter, latest)

    def receive(self, member: str, message: Confirmed) -> bool:
        """Counts a reply. Returns False if it confirms nothing new."""
        latest = self._latest
        if message.term != latest.term or not self._confirmed.get(member, -1) < message.round <= latest.round:
            return False
        self._confirmed[member] = message.round
        if message.round >= self._ranked_from:
            self._quickest[member] = None
        return True

    def missing(self, round_: Confirm, voters: tuple[str, ...]) -> int:
        """Returns how many more of `voters` must confirm a round. It is 0 or less once a majority has."""
        missing = len(voters) // 2 + 1
        confirmed = self._confirmed
        if round_.term == self._latest.term:
            for voter in voters:
                if voter in self._implicit or (voter in confirmed and confirmed[voter] >= round_.round):
                    missing -= 1
        return missing
