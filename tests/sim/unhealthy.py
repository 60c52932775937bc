"""A simulated cluster whose members measure and judge each other with the real meters, gossip and decisions."""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from random import Random

from raftmft.cluster.gossip import TICK_S
from raftmft.coordination.health import Assessment, HealthJudge
from raftmft.coordination.swim import LoadReport, Membership, Outgoing, SwimMessage, WorkReport
from raftmft.coordination.work_meters import SAMPLE_S, GapMeter, PauseMeter, SyncMeter
from raftmft.node.members.raft_health import apply_health
from raftmft.raft import patches, replica
from raftmft.raft.voters import VoterCandidate
from tests.sim.cluster import Cluster
from tests.sim.member import Member
from tests.sim.voters import Voting

HUNG = math.inf
DISK_STEP_S = 0.05
OPERATION_S = 4.5


class Host(Member):
    """A member that also does what HealthMonitor and Gossip do. `sync_s` delays each sync of its log."""

    cluster: JudgedCluster
    sync_s = 0.0

    def start(self) -> None:
        """Also starts the gossip and the measurements."""
        cluster = self.cluster
        stall_s = self.cluster.timing.stall_s
        self.assessment, self._gaps = Assessment(), GapMeter()
        self._judge, self._meter, self._pauses = HealthJudge(stall_s), SyncMeter(stall_s), PauseMeter()
        self._last_sync = (-math.inf, 0.0)
        self._probe_began_s = math.inf
        self._gossip = Membership(self.name, incarnation=int(cluster.now * 1000), chance=Random(cluster.rng.random()))
        super().start()
        self._tick_gossip()
        self.later(cluster.rng.uniform(0, SAMPLE_S), partial(self._sample, math.inf))

    def _synced(self, life: int, work: replica.ReplicaWork) -> None:
        if life != self.life or self.replica is None:
            return
        if self.replica.persisting_s < self.sync_s:
            self.later(DISK_STEP_S, partial(self._synced, life, work))
            return
        if self.cluster.now >= self.paused_until:
            self._last_sync = (self.cluster.now, self.replica.persisting_s)
        super()._synced(life, work)

    def _sample(self, due_s: float) -> None:
        assert self.replica is not None
        now = self.cluster.now
        engine = self.replica.engine
        if now - self._probe_began_s >= self.sync_s:
            self._last_sync = (now, self.sync_s)
            self._probe_began_s = math.inf
        times = self._meter.sample(self._last_sync, max(self.replica.persisting_s, now - self._probe_began_s))
        if self._meter.is_probe_due(now):
            self._probe_began_s = min(self._probe_began_s, now)
        work = WorkReport(
            times,
            has_leader=engine.has_quorum(),
            pause_ms=self._pauses.sample(now - due_s),
            gaps=self._gaps.sample(
                engine.term(), engine.heard_leader_at, max(now - due_s, self.assessment.pause_s), now
            ),
        )
        self._gossip.set_load(LoadReport(applied_index=self.state.applied, work=work))
        self.assessment = self._judge.assess(
            self._gossip.view(), engine.configuration.voters, engine.contacts(), now, engine.leader()
        )
        self.cluster.ever_avoided |= self.assessment.avoided
        apply_health(self.replica, self.assessment)
        self.later(SAMPLE_S, partial(self._sample, now + SAMPLE_S))

    def _tick_gossip(self) -> None:
        self._gossip.set_members(sorted(self.cluster.listed or ()))
        self._send_gossip(self._gossip.tick(self.cluster.now))
        self._gossip.take_events()
        self.later(TICK_S, self._tick_gossip)

    def _send_gossip(self, outgoing: Outgoing) -> None:
        for name, message in outgoing:
            if (host := self.cluster.hosts[name]).replica is not None:
                host.later(0.001, partial(host._receive_gossip, self.name, message))

    def _receive_gossip(self, sender: str, message: SwimMessage) -> None:
        self._send_gossip(self._gossip.receive(sender, message, self.cluster.now))


class _JudgedVoting(Voting):
    _cluster: JudgedCluster

    def candidates(self, listed: set[str]) -> list[VoterCandidate]:
        avoided = self._cluster.leading_host().assessment.avoided
        return [VoterCandidate(name, is_avoided=name in avoided) for name in sorted(listed)]


class JudgedCluster(Cluster):
    """`size` voters, and a spare host. `losses` is the share of a member's Raft messages that is lost. Gossip always
    arrives, which is the case that liveness alone gets wrong.
    """

    def __init__(self, seed: int, size: int) -> None:
        super().__init__(seed, size, loss=0.0, repeat=0.0, joiners=1)
        self.late = 0.0
        self.sync_times_s = (0.0005, 0.004)
        self.hosts = {name: Host(self, name) for name in self.names}
        self.members.update(self.hosts)
        self.voting = _JudgedVoting(self)
        self.voting.limit = size
        self.losses: dict[str, float] = {}
        self.ever_avoided: frozenset[str] = frozenset()

    def cuts(self, source: str, target: str) -> bool:
        """Also loses the messages of a member with a lossy link."""
        return self.rng.random() < max(self.losses.get(source, 0.0), self.losses.get(target, 0.0))

    def leading_host(self) -> Host:
        """Returns the leader, which must exist."""
        leader = self.leader()
        assert isinstance(leader, Host), "there is no leader"
        return leader

    def running(self) -> list[Host]:
        """Returns the hosts that run."""
        return [host for host in self.hosts.values() if host.replica is not None]

    def join(self) -> Host:
        """Lists and starts the spare host."""
        self.listed = set(self.names)
        (spare := self.hosts[self.names[-1]]).start()
        return spare

    def keep_writing(self) -> None:
        """Proposes commands through random members until the cluster is healed."""
        if not self.is_healed:
            self.propose(self.rng.choice(self.names), OPERATION_S, retries=0)
            self.after(0.2, self.keep_writing)

    def commits(self, host: Host, within_s: float = OPERATION_S) -> bool:
        """Returns whether a command through this host is acknowledged in time."""
        command = self.propose(host.name, within_s)
        return self.run(within_s, lambda: command in self.acknowledged)

    def heal(self) -> None:
        """Also repairs the disks and the links."""
        self.losses.clear()
        for host in self.hosts.values():
            host.sync_s = 0.0
        super().heal()


@contextmanager
def judged_cluster(seed: int, size: int = 3, *, is_idle: bool = False) -> Iterator[JudgedCluster]:
    """Yields a running cluster. Afterwards, it must heal, lose nothing, and judge every member as working."""
    cluster = JudgedCluster(seed, size)
    with patches.use_clock(lambda: cluster.now):
        for name in cluster.founders:
            cluster.hosts[name].start()
        if not is_idle:
            cluster.keep_writing()
        cluster.run(5.0)
        yield cluster
        cluster.heal()
        assert cluster.run(
            40.0,
            lambda: all(
                sum(health.is_working for health in host.assessment.members.values()) == len(cluster.running())
                for host in cluster.running()
            ),
        ), "a member is not judged as working after the faults have ended"
        cluster.settle()
