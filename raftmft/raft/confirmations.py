"""Has a majority of the voters confirm the current term, for linearizable reads (readindex.py).

A round asks only as many voters as the majority needs: those that answered first when everybody was last asked.
Everybody is asked if one of them is late, and once every REFRESH_S so that the choice follows changes in latency.
"""

from __future__ import annotations

from raftmft.raft import patches
from raftmft.raft.engine import Engine
from raftmft.raft.messages import Confirm, Confirmed

LATE_S = 0.04
"""A round that is not complete after this time is late."""
REFRESH_S = 1.0


class Confirmations:
    """Runs one round at a time. `first` starts their numbering, and should differ from that of earlier runs."""

    def __init__(self, engine: Engine, first: int) -> None:
        self._engine = engine
        self._question = Confirm(0, first)
        self._confirmed: set[str] = set()
        self._quickest: dict[str, None] = {}
        self._refresh_at = 0.0
        self.late_at = 0.0
        """The time after which the round should be repeated or abandoned."""

    def begin(self, known: set[str]) -> None:
        """Starts a round for the current term. The members in `known` confirm it in another way, and are not asked."""
        engine, now = self._engine, patches.monotonic()
        self._question = Confirm(engine.term(), self._question.round + 1)
        self._confirmed, self.late_at = known, now + LATE_S
        voters = engine.configuration.voters
        missing = self.missing(voters)
        if missing <= 0:
            return
        chosen = [voter for voter in self._quickest if voter not in known and voter in voters][:missing]
        if now >= self._refresh_at or len(chosen) < missing or not all(map(engine.connected_to, chosen)):
            self._ask_everybody(now)
            return
        for voter in chosen:
            engine.outbox.early(voter, self._question)

    def repeat(self) -> None:
        """Asks all voters that have not answered."""
        now = patches.monotonic()
        self.late_at = now + self._engine.timing.heartbeat_s
        self._ask_everybody(now)

    def abandon(self) -> None:
        """Makes the next round ask everybody, because this one was late."""
        self._quickest = {}

    def _ask_everybody(self, now: float) -> None:
        engine = self._engine
        self._quickest, self._refresh_at = {}, now + REFRESH_S
        # Each follower begins with another voter, so that they do not all come to rely on the same ones.
        start = "" if engine.leader() == engine.member else engine.member
        for voter in sorted(engine.configuration.voters, key=lambda voter: voter < start):
            if voter not in self._confirmed and engine.connected_to(voter):
                engine.outbox.early(voter, self._question)

    def receive(self, member: str, message: Confirmed) -> bool:
        """Counts a reply. Returns False if it does not confirm the latest round."""
        if message.round != self._question.round or message.term != self._question.term:
            return False
        self._confirmed.add(member)
        self._quickest[member] = None
        return True

    def missing(self, voters: tuple[str, ...]) -> int:
        """Returns how many more of `voters` must confirm the round. It is 0 or less once a majority has."""
        return len(voters) // 2 + 1 - len(self._confirmed.intersection(voters))
