"""Seeds with non-voters: the real VoterPolicy on each leader, checks against the members' actual logs, and faults."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING

from raftmft.raft import voters
from raftmft.raft.configuration import Configuration
from raftmft.raft.replica import Replica
from raftmft.raft.voters import VoterCandidate, VoterPolicy

if TYPE_CHECKING:
    from tests.sim.cluster import Cluster

PLAN_EVERY_S = 0.1


class Voting:
    """The cluster's settings for the choice of voters, and the faults that change them."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self.limit = 3
        self._changed: dict[str, VoterCandidate] = {}

    def candidates(self, listed: set[str]) -> list[VoterCandidate]:
        """Returns the listed members with their zones and modes."""
        return [self._changed.get(name, VoterCandidate(name)) for name in sorted(listed)]

    def is_reached(self, configuration: Configuration, listed: set[str]) -> bool:
        """Whether exactly the listed hosts are members, and as many vote as the limit allows."""
        return {*configuration.voters, *configuration.learners} == listed and len(configuration.voters) == min(
            len(listed), self.limit or len(listed)
        )

    def change(self) -> bool:
        """Another limit is set, and two members get another zone or mode."""
        rng = self._cluster.rng
        self.limit = rng.choice((3, 3, 3, 5, 0))
        for name in rng.sample(self._cluster.names, 2):
            self._changed[name] = VoterCandidate(name, rng.choice("abc"), is_retiring=rng.random() < 0.4)
        self._cluster.note(f"at most {self.limit} voters of {list(self._changed.values())}")
        return True


class VoterDuties:
    """What LeaderDuties does about voters, in one process."""

    def __init__(self, cluster: Cluster, voting: Voting, replica: Replica) -> None:
        self._cluster = cluster
        self._voting = voting
        self._replica = replica
        self._policy = VoterPolicy(replace_after_s=1.0, stable_s=0.5, probation_s=3.0)
        self._plan_at = 0.0
        self._commits: deque[tuple[float, int]] = deque()
        self._old_commit = self._checked_commit = 0

    def lead(self, listed: set[str]) -> None:
        """Called before each round of a leader."""
        cluster = self._cluster
        self._check_commit()
        if cluster.now < self._plan_at:
            return
        self._plan_at = cluster.now + PLAN_EVERY_S
        status = self._replica.status()
        self._commits.append((cluster.now, status.commit_index))
        while self._commits[0][0] < cluster.now - voters.FRESH_S:
            self._old_commit = self._commits.popleft()[1]
        # Unlike a node, a simulated leader goes on changing the members after it was unlisted.
        candidates = self._voting.candidates(listed | {status.member})
        plan = self._policy.plan(status, candidates, self._voting.limit, cluster.now)
        if status.is_settled:
            for name in plan.promote:
                self._check_promotion(name)
            cluster.coverage["demotions"] += len(plan.demote)
            self._replica.want_members(listed, plan.promote, plan.demote)

    def _check_promotion(self, name: str) -> None:
        if (promoted := self._cluster.members[name].replica) is not None:
            assert promoted.journal.last_index >= self._old_commit - voters.CAUGHT_UP_ENTRIES, (
                f"{name} is promoted at entry {promoted.journal.last_index}, before it has caught up with "
                f"{self._old_commit}"
            )

    def _check_commit(self) -> None:
        """What this leader has just committed must be in the logs of a majority of the voters."""
        engine = self._replica.engine
        index = engine.commit_index()
        term = engine.term()
        if index == self._checked_commit or engine.journal.term_at(index) != term:
            return
        self._checked_commit = index

        def may_have_it(name: str) -> bool:
            other = self._cluster.members[name].replica
            return other is None or other.journal.base_index >= index or other.journal.term_at(index) == term

        # The latest configuration may have been appended after the commit.
        assert any(
            2 * sum(map(may_have_it, one.voters)) > len(one.voters)
            for one in (engine.configuration, engine.configuration_at(index))
        ), f"entry {index} is committed without a majority of the voters {engine.configuration.voters}"
