"""A cluster of any layout in one task tree, with each member's real view, write policy, replicator and fetcher."""

from __future__ import annotations

from dataclasses import dataclass, replace
from types import SimpleNamespace

import trio
from blake3 import blake3

from raftmft.cluster.fetcher import ChunkFetcher
from raftmft.cluster.hello import PeerUnreachable
from raftmft.cluster.replicator import Replicator
from raftmft.coordination.health import Assessment
from raftmft.coordination.survival import ClusterModel, LayoutMember
from raftmft.coordination.swim import DiskStatus, Reach, ShareStatus, member_tag
from raftmft.core.members.registry import MemberRow
from raftmft.node.chunks.coverage import Coverage
from raftmft.node.chunks.write_policy import WritePolicy
from raftmft.node.members.facts import StatusFacts
from raftmft.node.members.view import ClusterView
from raftmft.store.errors import StoreFull

NEAR_S = 0.001


def fixed_policy(quorum, me="a") -> WritePolicy:
    """Returns a policy that only asks for the write quorum `quorum()`."""
    layout = ClusterModel((LayoutMember(me, me),), 1)
    return WritePolicy(me, SimpleNamespace(layout=lambda: layout, write_quorum=quorum), lambda _: True, lambda: None)


@dataclass(frozen=True)
class Host:
    """What distinguishes a member from the others, apart from its name."""

    zone: str = ""
    mode: str = "active"
    weight: int = 100
    votes: bool = True
    is_full: bool = False


def hosts(names: str) -> dict[str, Host]:
    """A name's first letter is its zone ("n": none), and those of zone w are witnesses."""
    return {name: Host(name[0].strip("n"), "witness" if name[0] == "w" else "active") for name in names.split()}


class Layout:
    """Tests change `down`, `cut` (pairs of sender and receiver) and `far_s`, the time of a copy between zones."""

    def __init__(self, members: dict[str, Host], replicas: int, nursery: trio.Nursery) -> None:
        self.hosts = members
        self.replicas = replicas
        self.nursery = nursery
        self.rows = tuple(
            MemberRow(name, name, "h", 1, 1, 1, "f", host.mode, host.weight, zone=host.zone)
            for name, host in members.items()
        )
        self.voters = tuple(name for name, host in members.items() if host.votes)
        self.down = set()
        self.cut = set()
        self.far_s = 10 * NEAR_S
        self.disks = {name: {} for name in members}
        self.nodes = {name: Node(self, name) for name in members}

    def has_space(self, name):
        return not self.hosts[name].is_full

    def fill(self, *names):
        for name in names:
            self.hosts[name] = replace(self.hosts[name], is_full=True)

    def has_quorum(self):
        return 2 * len(set(self.voters) - self.down) > len(self.voters)

    def holders(self, chunk_id):
        return {name for name, disk in self.disks.items() if chunk_id in disk}

    def exclude(self, names):
        for node in self.nodes.values():
            node.view.excluded = names
            node.view.assessment = Assessment(avoided=names, failed=names)

    def facts(self) -> StatusFacts:
        """Returns what `status` would know now."""
        loads = {name: node.load() for name, node in self.nodes.items()}
        states = {name: "dead" if name in self.down else "alive" for name in self.hosts}
        leader = self.voters[0]
        return StatusFacts(
            "c", self.rows, states, loads, {}, leader, 1, 1, self.has_quorum(), self.replicas, 1, self.voters
        )


class Node:
    """One member. It also plays the parts of its own Raft driver, gossip and disk."""

    def __init__(self, layout: Layout, name: str) -> None:
        self.layout = layout
        self.name = name
        self.announcements = 0
        machine = SimpleNamespace(is_bootstrapped=True, options={"replicas": layout.replicas})
        roster = SimpleNamespace(rows=lambda: layout.rows)
        self.view = view = ClusterView(SimpleNamespace(me=name), SimpleNamespace(machine=machine), self, roster)
        view.listen_to(self, lambda: None, self.hears)
        view.is_link_broken = lambda member: (name, member) in layout.cut
        view.lines.is_measuring = lambda member: False
        self.policy = WritePolicy(name, view, layout.has_space, view.announce)
        self.replicator = Replicator(
            name,
            self.chain,
            view.reaches,
            view.may_answer,
            lambda chunk_id: view.takers(chunk_id, layout.has_space),
            layout.has_space,
            is_avoided=view.is_avoided,
            lines=view.lines,
            keep=self.put,
        )
        self.replicator._nursery = layout.nursery
        self.fetcher = ChunkFetcher(name, self.get, self, view.alive, view.places, has_space=lambda: False)
        links = SimpleNamespace(handle=lambda *_: None, request=self.ask_durable)
        self.coverage = Coverage(
            name, links, self, self.fetcher, self.replicator, view.storing, view.replicas, lambda: 1, self.policy
        )

    async def upload(self, data: bytes, upload=None) -> bytes:
        """Stores a chunk, and returns its id at the moment of its acknowledgment."""
        chunk_id = blake3(data).digest()
        await self.coverage.put(chunk_id, data, is_index=False, upload=upload)
        return chunk_id

    def load(self):
        has_space = self.layout.has_space(self.name)
        share = ShareStatus.SHORT if self.policy.few_copies.is_reported else ShareStatus.COMPLETE
        unreachable = tuple(member_tag(to) for sender, to in self.layout.cut if sender == self.name)
        return {
            "share": share if has_space else ShareStatus.TRAILING,
            "disk": DiskStatus.FINE if has_space else DiskStatus.FULL,
            "reach": Reach(unreachable, (), self.policy.single_zone.is_reported, self.policy.few_copies.is_reported),
        }

    def voters(self):
        return self.layout.voters

    def has_quorum(self):
        return self.layout.has_quorum()

    def leader(self):
        return self.name

    def state_of(self, member):
        return "dead" if member in self.layout.down else "alive"

    def announce(self, _):
        self.announcements += 1

    def hears(self, member):
        return member not in self.layout.down and (self.name, member) not in self.layout.cut

    async def chain(self, members, chunk_id, data, on_result):
        layout = self.layout
        for member in members:
            line_s = NEAR_S if layout.hosts[member].zone == layout.hosts[self.name].zone else layout.far_s
            await trio.sleep(line_s + NEAR_S * list(layout.hosts).index(member))  # no two copies arrive together
            self._connect(member)
            await layout.nodes[member].put(chunk_id, data)
            on_result(member, "")

    async def get(self, member, chunk_id):
        self._connect(member)
        return self.layout.disks[member].get(chunk_id)

    async def ask_durable(self, member, _, args, timeout_s):
        self._connect(member)
        return [chunk_id in self.layout.disks[member] for chunk_id in args["ids"]]

    def _connect(self, member):
        if not self.hears(member):
            raise PeerUnreachable(f"{member} is not reachable")

    async def put(self, chunk_id, data):
        assert self.layout.hosts[self.name].mode != "witness"
        if not self.layout.has_space(self.name):
            raise StoreFull("full")
        self.layout.disks[self.name][chunk_id] = data

    def find(self, chunk_id):
        return self.layout.disks[self.name].get(chunk_id)

    async def find_many(self, ids):
        return list(map(self.find, ids))

    async def read(self, chunk_id):
        return self.find(chunk_id)

    async def durable(self, *places):
        pass
