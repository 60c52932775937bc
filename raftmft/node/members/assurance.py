"""Connects the parts that keep the reported failure tolerance and the health checks true to this node's components."""

from __future__ import annotations

import trio

from raftmft.cluster.gossip import Gossip
from raftmft.cluster.repairer import Repairer
from raftmft.coordination.health import Condition
from raftmft.coordination.routing import SERVING
from raftmft.coordination.swim import Share
from raftmft.node.chunks.extra_copies import ExtraCopies
from raftmft.node.chunks.share import ShareTracker
from raftmft.node.chunks.space import DiskSpace
from raftmft.node.members.commit_watch import CommitWatch
from raftmft.node.members.view import ClusterView
from raftmft.raft.driver import RaftDriver

BROKEN_SAMPLES = 12
"""A link counts as broken once this many more samples have found it down than up. There are four per second."""
MAX_BROKEN_SAMPLES = 20
"""The limit up to which that difference is counted."""


class Assurance:
    """Has no task of its own: `sample` must be called before each load report."""

    def __init__(
        self, me: str, view: ClusterView, driver: RaftDriver, gossip: Gossip, repairer: Repairer, space: DiskSpace
    ) -> None:
        self._me = me
        self._view = view
        self._driver = driver
        self._gossip = gossip
        self._space = space
        self._commits = CommitWatch(self._can_acknowledge)
        self._tracker = ShareTracker(me, repairer, self.is_working, self._reported_share)
        self._goal = self._broken_samples = 0
        self.extra_copies = ExtraCopies(me, lambda: self._goal, view.storing, self._can_take)
        self.share = Share.UNCHECKED
        view.is_blocked = lambda: self._commits.is_blocked(driver.status().commit_index)

    @property
    def has_broken_link(self) -> bool:
        """Whether the link to some working member keeps failing. Both may be healthy as long as a third one leads."""
        return self._broken_samples >= BROKEN_SAMPLES

    def sample(self) -> None:
        """Updates `share`, the number of copies that uploads await, and whether the cluster can commit."""
        now = trio.current_time()
        status = self._driver.status()
        replicas = self._view.replicas()
        self._commits.observe(status, now)
        is_broken = any(
            member.id != self._me and self._view.is_link_broken(member.id) and self.is_working(member.id)
            for member in self._view.members()
        )
        self._broken_samples = min(MAX_BROKEN_SAMPLES, max(0, self._broken_samples + (1 if is_broken else -1)))
        tolerated_voters = (len(status.configuration.voters) - 1) // 2
        self._goal = min(replicas, tolerated_voters + 1)
        self.share = self._tracker.update(
            now,
            self._view.storing(),
            replicas,
            has_space=self._space.takes(self._me),
            is_short=self.extra_copies.is_short,
        )

    def is_working(self, member: str) -> bool:
        """Returns whether the cluster can rely on the member."""
        return self._view.health(member).is_working

    def why_unfit(self) -> str | None:
        """Returns why health checks should fail although this node runs and reaches a majority, or None.

        An unhealthy member passes while no healthy one can serve, because slow service is better than none.
        """
        view = self._view
        if view.is_blocked():
            return "no quorum: the cluster cannot commit"
        if view.is_avoided(self._me) and any(
            member.joined and member.mode in SERVING and self.is_working(member.id) for member in view.members()
        ):
            health = view.health(self._me)
            return f"this member is {health.condition}: {health.reason}"
        return None

    def _can_acknowledge(self, voter: str) -> bool:
        health = self._view.health(voter)
        if health.condition is Condition.STALLED:  # a stalled content disk does not stop the log
            return (health.log_sync_s or 0.0) < (health.content_sync_s or 0.0) / 2
        return health.condition is not Condition.BEHIND and self._view.is_here(voter)

    def _can_take(self, member: str) -> bool:
        return self.is_working(member) and self._view.reaches(member) and self._space.takes(member)

    def _reported_share(self, member: str) -> Share:
        load = self._gossip.load_of(member)
        return Share.UNCHECKED if load is None else load.share
