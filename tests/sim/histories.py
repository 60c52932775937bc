"""Snapshots, reverts and clones in the simulation. Its links open only after a greeting that raft/history.py decides.

A snapshot with memory is modeled as a start that continues the old run.
"""

from __future__ import annotations

from copy import deepcopy
from hashlib import sha256
from itertools import combinations

from raftmft.core.commands import MemberBoot
from raftmft.core.machine.state_machine import CommittedEntry
from raftmft.core.members.timeline import extended
from raftmft.core.outcome import Outcome
from raftmft.raft.history import GreetingAction, HistoryRecord, HistoryStanding, ReplicaHistory, decide
from raftmft.wire.history import Finding, HistoryVerdict
from tests.sim.cluster import Cluster
from tests.sim.disk import SimDisk
from tests.sim.machine import MemoryState
from tests.sim.member import Member
from tests.sim.snapshots import SimSnapshot

GREET_EVERY_S = 0.1
Image = tuple[SimDisk, list[SimSnapshot], HistoryRecord]


class TimelineState(MemoryState):
    timeline = b""

    def _apply(self, entry: CommittedEntry) -> Outcome:
        if isinstance(command := entry.envelope.command, MemberBoot):
            self.timeline = extended(self.timeline, entry.index, sha256(repr(command).encode()).digest())
        return super()._apply(entry)


class Host(Member):
    """A member with a record of its history."""

    cluster: CheckedCluster

    def __init__(self, cluster: CheckedCluster, name: str) -> None:
        super().__init__(cluster, name)
        self.record = HistoryRecord()
        self.continues_run = False
        self.actions: set[GreetingAction] = set()

    def start(self) -> None:
        super().start()
        for other in self.cluster.running():
            if other is not self:
                self.replica.disconnected(other.name)
                other.replica.disconnected(self.name)
        if not self.continues_run:
            self.record.begin_run(self.cluster.rng.randbytes(8), self.replica.journal)
        self.continues_run = False
        self.history = ReplicaHistory(self.replica, self.record, lambda: self.state.timeline)

    def _end(self, how: str) -> None:
        self.cluster.unlink(self)
        super()._end(how)

    def image(self) -> Image:
        """Returns a snapshot of the disk."""
        return deepcopy((self.disk, self.snapshots.held, self.record))

    def revert(self, image: Image, *, with_memory: bool = False) -> None:
        """Switches the host off, and replaces its disk."""
        self.crash(power=True)
        self.disk, self.snapshots.held, self.record = deepcopy(image)
        self.continues_run = with_memory


class CheckedCluster(Cluster):
    """A cluster whose members compare their histories, and rejoin when they are told to."""

    members: dict[str, Host]

    def __init__(self, seed: int, size: int) -> None:
        super().__init__(seed, size, machine=TimelineState)
        self.members = {name: Host(self, name) for name in self.names}
        self.listed = set(self.names)
        self.links: dict[frozenset[str], object] = {}
        for host in self.members.values():
            host.start()
        self._connect()

    def running(self) -> list[Host]:
        return [host for host in self.members.values() if host.replica is not None]

    def send(self, source: str, target: str, body: bytes) -> bool:
        pair = frozenset((source, target))
        if (link := self.links.get(pair)) is None:
            return False
        self.after(
            self.rng.uniform(0.0001, 0.005),
            lambda: self._deliver(source, target, body) if self.links.get(pair) is link else None,
        )
        return True

    def unlink(self, host: Host) -> None:
        """Closes all links of a host."""
        for other in self.running():
            if self.links.pop(frozenset((host.name, other.name)), None):
                for one, peer in ((host, other), (other, host)):
                    one.history.observe(peer.name)
                    one.replica.disconnected(peer.name)

    def work(self, commands: int) -> None:
        """Has this many commands acknowledged, and lets every linked member learn of them."""
        wanted = len(self.acknowledged) + commands
        deadline = self.now + 120
        while len(self.acknowledged) < wanted:
            assert self.now < deadline, "the cluster makes no progress"
            self.propose(self.rng.choice(self.running()).name)
            self.run(0.02 if self.leader() else 0.5)
        self.run(1.5)

    def expect_fork(self) -> None:
        """Forgets the history against which applied entries and leaders are checked."""
        for table in (self.entries, self.effects, self.leaders, self.acknowledged):
            table.clear()

    def _connect(self) -> None:
        self.after(GREET_EVERY_S, self._connect)
        for one, other in combinations(self.running(), 2):
            if frozenset((one.name, other.name)) in self.links:
                one.history.advance(other.name, other.history.position())
                other.history.advance(one.name, one.history.position())
            elif one.replica and other.replica and not self.cuts(one.name, other.name):
                self._greet(one, other)

    def _greet(self, one: Host, other: Host) -> None:
        sides = ((one, other), (other, one))
        verdicts = {
            host: HistoryVerdict(
                host.history.judge(peer.history.account(b""), host.record.sightings.get(peer.name)),
                host.history.can_readmit(peer.name),
            )
            for host, peer in sides
        }
        for host, peer in sides:
            action = decide(verdicts[host].finding, verdicts[peer], has_quorum=host.replica.engine.has_quorum())
            host.actions.add(action)
            if action is GreetingAction.LINK:
                assert verdicts[peer].finding is Finding.CONSISTENT
                self.links[frozenset((one.name, other.name))] = object()
                host.history.accept(peer.name, peer.record.runs[-1])
                host.replica.connected(peer.name)
            elif action is GreetingAction.ISOLATE:
                host.record.standing = HistoryStanding.REVERTED
                self.unlink(host)
            elif action is GreetingAction.REJOIN:
                self._rejoin(host)

    def _rejoin(self, host: Host) -> None:
        host.wipe()
        heir = self.members[f"{host.name}~"] = Host(self, f"{host.name}~")
        self.names.append(heir.name)
        self.listed ^= {host.name, heir.name}
        heir.start()
