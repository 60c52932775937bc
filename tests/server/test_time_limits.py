"""The time limits of docs/contract.md, in virtual time and with production timings.

`./scripts/soak timing` measures the same limits with real processes. The end of a read is in
tests/node/services/test_reads.py.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import ExitStack, asynccontextmanager, closing
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest
import trio
from blake3 import blake3

from raftmft.cluster import gossip, links
from raftmft.cluster.replicator import NotEnoughHolders, Replicator
from raftmft.coordination.swim import LoadReport, Membership, Outgoing, SwimMessage
from raftmft.core import commands as c
from raftmft.errors import NoQuorum, OutcomeUnknown
from raftmft.node.chunks import reclaimer
from raftmft.node.members.broken_links import BrokenLinks
from raftmft.node.members.leader import LeaderDuties
from raftmft.node.members.quorum import QuorumWatch
from raftmft.node.members.view import ClusterView
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.state import ReplicatedState
from raftmft.raft.driver import RaftDriver
from raftmft.raft.journal import Journal
from raftmft.raft.replica import Replica
from raftmft.raft.timing import RaftTiming
from raftmft.store.disk import SegmentStore
from raftmft.wakeups import beat
from tests.sim.disk import SimDisk
from tests.support.core.machine_world import BOOTSTRAP, MEMBERS, open_machine
from tests.support.node import chunk_cluster
from tests.support.suite.first_raise import share_raises
from tests.support.tiers import scaled
from tests.support.virtual_time import virtual_time  # noqa: F401

pytestmark = [pytest.mark.slow, pytest.mark.contract(6, 7)]

IDS = [member.id for member in MEMBERS]
SEEDS = range(scaled(3, 20))
LATENCY_S = 0.002
MIB = 1 << 20
START_MS = 1_700_000_000_000


@pytest.fixture(autouse=True)
def seeded_boot_nonces(monkeypatch: pytest.MonkeyPatch) -> None:
    """A seed then gives the same state in each test, which first_raise.py needs."""
    monkeypatch.setattr("raftmft.node.runtime.epoch.secrets", SimpleNamespace(token_bytes=Random(0).randbytes))


class Links:
    """The part of PeerLinks that BrokenLinks uses."""

    def __init__(self, cluster: Cluster, me: str) -> None:
        self._cluster = cluster
        self._me = me
        self.handlers: dict[str, links.Handler] = {}
        self.handle = self.handlers.__setitem__

    def _silent_s(self, member: str) -> float:
        now = trio.current_time()
        return now - min(
            (at for ends, at in self._cluster.broken_at.items() if {*ends} == {self._me, member}), default=now
        )

    def connected(self) -> frozenset[str]:
        return frozenset(m for m in IDS if m != self._me and self._silent_s(m) <= links.SILENCE_LIMIT_S)

    def hears(self, member: str) -> bool:
        return member != self._me and self._silent_s(member) <= links.HEARD_WITHIN_S

    async def request(self, member: str, op: str, args: dict[str, Any], *, timeout_s: float) -> Any:
        with trio.move_on_after(timeout_s):
            await trio.sleep(2 * (timeout_s if self._silent_s(member) else LATENCY_S))
            return await self._cluster.nodes[member].links.handlers[op](self._me, args)
        raise links.RequestLost(op)


class Node:
    """The parts of a node that decide about leadership, quorum and sessions, wired as in components.py."""

    def __init__(self, cluster: Cluster, me: str) -> None:
        self.cluster = cluster
        self.me = me
        self.machine = share_raises(open_machine(":memory:"))
        state = ReplicatedState(self.machine)
        replica = Replica(
            me,
            IDS,
            Journal("journal", disk=SimDisk()),
            state,
            timing=RaftTiming(),
            rng=Random(cluster.rng.random()),
            wall_ms=lambda: START_MS + int(1000 * trio.current_time()),
        )
        self.driver = RaftDriver(replica, self._send_raft)
        self.membership = Membership(me, incarnation=1, chance=Random(cluster.rng.random()))
        self.membership.set_members(IDS)
        self.view = ClusterView(SimpleNamespace(me=me), state, self.driver, None)  # type: ignore[arg-type]
        self.links: Any = Links(cluster, me)
        broken_links = BrokenLinks(me, self.links, self.driver, self.view, lambda: False)
        self.view.listen_to(self.membership, None, self.links.hears)  # type: ignore[arg-type]
        self.epoch = Epoch(self.driver, me)
        duties = LeaderDuties(self.driver, state, BOOTSTRAP, self.view.dead, me)
        watch = QuorumWatch(self.epoch, self.view.has_quorum, self._end_sessions)
        self.parts = (self.driver.run, duties.run, watch.run, self._gossip, self.epoch.begin, broken_links.run)
        self.sessions_ended: list[str] = []
        """The reason, for each time that the node ended its sessions."""

    async def _end_sessions(self, reason: str) -> None:
        self.sessions_ended.append(reason)

    def _send_raft(self, to: str, body: bytes) -> bool:
        self.cluster.post("raft", self.me, to, lambda node: node.driver.receive(self.me, body))
        return True

    async def _gossip(self) -> None:
        while True:
            self._send_gossip(self.membership.tick(trio.current_time()))
            for event in self.membership.take_events():
                self.view.note_gossip(event.member, event.what)
            await beat(gossip.TICK_S)

    def _send_gossip(self, outgoing: Outgoing) -> None:
        for to, message in outgoing:

            def arrive(node: Node, message: SwimMessage = message) -> None:
                node._send_gossip(node.membership.receive(self.me, message, trio.current_time()))

            self.cluster.post("gossip", self.me, to, arrive)

    async def log_in(self) -> None:
        await self.epoch.value(c.UserAdd("ann"))
        credential = self.machine.users.get("ann").credential
        await self.epoch.value(c.Login(self.me, self.epoch.number, "ann", "192.0.2.1:5000", "publickey", credential))


class Cluster:
    """Three nodes. A node fails silently, which is the slowest case: no closed connection tells the others."""

    def __init__(self, nursery: trio.Nursery, seed: int) -> None:
        self._nursery = nursery
        self.rng = Random(seed)
        self._silent: dict[str, set[str]] = {"raft": set(), "gossip": set()}
        self.broken_at: dict[tuple[str, str], float] = {}
        """When packets from one member to another began to be lost. That stops TCP in both directions."""
        self.nodes = {member: Node(self, member) for member in IDS}

    def post(self, protocol: str, source: str, target: str, arrive: Callable[[Node], None]) -> None:
        async def travel() -> None:
            await trio.sleep(LATENCY_S)
            arrive(self.nodes[target])

        is_broken = (source, target) in self.broken_at or (protocol == "raft" and (target, source) in self.broken_at)
        if not is_broken and not self._silent[protocol] & {source, target}:
            self._nursery.start_soon(travel)

    def cut_off(self, node: Node, protocols: tuple[str, ...] = ("raft", "gossip")) -> None:
        for protocol in protocols:
            self._silent[protocol].add(node.me)

    def one(self, role: str) -> Node:
        return next(node for node in self.nodes.values() if node.driver.status().role == role)

    def others(self, node: Node) -> list[Node]:
        return [other for other in self.nodes.values() if other is not node]


async def seconds_until(condition: Callable[[], object], step_s: float = 0.01) -> float:
    began = trio.current_time()
    with trio.fail_after(10_000 * step_s):
        while not condition():
            await trio.sleep(step_s)
    return trio.current_time() - began


@asynccontextmanager
async def running(seed: int) -> AsyncIterator[Cluster]:
    """A cluster that serves, at a random phase of its timers."""
    async with trio.open_nursery() as nursery:
        cluster = Cluster(nursery, seed)
        for node in cluster.nodes.values():
            for other in cluster.others(node):
                node.driver.peer_connected(other.me)
            for part in node.parts:
                nursery.start_soon(part)
        await seconds_until(lambda: all(node.epoch.begun.is_set() for node in cluster.nodes.values()))
        await trio.sleep(1 + cluster.rng.random())
        yield cluster
        nursery.cancel_scope.cancel()
    for node in cluster.nodes.values():
        node.machine.close()


async def test_the_periodic_checks_of_an_idle_cluster_do_not_wake_their_tasks() -> None:
    class Steps(trio.abc.Instrument):
        def before_task_step(self, task: trio.lowlevel.Task) -> None:
            woken.add(task.name.removeprefix("raftmft."))

    woken: set[str] = set()
    async with running(0):
        trio.lowlevel.add_instrument(steps := Steps())
        await trio.sleep(5)
        trio.lowlevel.remove_instrument(steps)
    assert "node.members.leader.LeaderDuties.run" in woken  # the leader's has work
    assert not [name for name in woken if name.endswith(("._follow_clock", "._watch_quorum", "BrokenLinks.run"))]


@pytest.mark.parametrize("seed", SEEDS)
async def test_writes_resume_within_three_seconds_of_the_leaders_death(seed: int) -> None:
    async with running(seed) as cluster:
        leader = cluster.one("leader")
        cluster.cut_off(leader)
        with trio.fail_after(3):
            async with trio.open_nursery() as writers:
                for node in cluster.others(leader):
                    writers.start_soon(node.epoch.value, c.NoOp())


@pytest.mark.parametrize("role", ["leader", "follower"])
async def test_without_a_majority_changes_and_reads_fail_within_five_seconds(role: str) -> None:
    async with running(0) as cluster:
        node = cluster.one(role)
        cluster.cut_off(node)
        with trio.fail_after(5), pytest.raises(OutcomeUnknown):  # it still counted on the others
            await node.epoch.execute(c.NoOp())
        with trio.fail_after(5), pytest.raises(NoQuorum, match="no quorum"):
            await node.epoch.execute(c.NoOp())
        with trio.fail_after(5), pytest.raises(NoQuorum, match="no quorum"):
            await node.epoch.barrier()


async def test_without_enough_members_a_chunk_is_refused_within_five_seconds(nursery: trio.Nursery) -> None:
    async def chain(*_: Any) -> None:
        await trio.sleep_forever()

    replicator = Replicator(IDS[0], chain, lambda member: False, lambda member: False, lambda chunk_id: tuple(IDS))
    await nursery.start(replicator.run)
    with trio.fail_after(5), pytest.raises(NotEnoughHolders, match="no quorum"):
        await replicator.put(blake3(b"data").digest(), lambda: b"data", tuple(IDS), 1)


@pytest.mark.parametrize("role", ["leader", "follower"])
async def test_a_member_ends_its_sessions_after_five_seconds_without_a_quorum(role: str) -> None:
    async with running(0) as cluster:
        node = cluster.one(role)
        cluster.cut_off(node)
        assert await seconds_until(lambda: not node.view.has_quorum()) <= 1.1
        assert 4.99 <= await seconds_until(lambda: node.sessions_ended) <= 5.3
        assert node.sessions_ended == ["no quorum"]
        assert not any(other.sessions_ended for other in cluster.others(node))


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize(("role", "limit_s"), [("follower", 3.5), ("leader", 5.5)])
async def test_the_sessions_of_a_dead_member_expire_after_three_seconds(role: str, limit_s: float, seed: int) -> None:
    """They count from the member's last acknowledgement, or from the election of its successor."""
    async with running(seed) as cluster:
        node = cluster.one(role)
        await node.log_in()
        await trio.sleep(cluster.rng.uniform(0.5, 1))
        state = cluster.others(node)[0].machine
        assert state.sessions.count(node.me) == 1
        cluster.cut_off(node)
        took_s = await seconds_until(lambda: not state.sessions.count(node.me))
        assert 3 - 2 * RaftTiming().heartbeat_s <= took_s <= limit_s
        assert state.members.epoch(node.me) > node.epoch.number


@pytest.mark.parametrize("protocol", ["raft", "gossip"])
async def test_sessions_do_not_expire_while_either_raft_or_gossip_reaches_their_member(protocol: str) -> None:
    async with running(0) as cluster:
        leader = cluster.one("leader")
        node = cluster.one("follower")
        await node.log_in()
        cluster.cut_off(node, (protocol,))
        await trio.sleep(10)
        assert (node.me in leader.view.dead()) == (protocol == "gossip")
        assert leader.machine.sessions.count(node.me) == 1


@pytest.mark.parametrize("seed", range(scaled(1, 20)))
@pytest.mark.parametrize(("source", "target", "successor"), [(0, 1, 2), (1, 0, 2), (1, 2, 0)])
async def test_no_request_fails_when_one_link_fails_in_one_direction(
    source: int, target: int, successor: int, seed: int
) -> None:
    """Any member may serve the clients of the uninvolved one, so all three must continue. Node 0 leads at first."""
    async with running(seed) as cluster:
        nodes = [leader := cluster.one("leader"), *cluster.others(leader)]
        for node in nodes:
            node.membership.set_load(LoadReport(sessions=1))
        await trio.sleep(2)
        term = leader.driver.status().term
        cluster.broken_at[nodes[source].me, nodes[target].me] = trio.current_time()
        with trio.fail_after(3):
            async with trio.open_nursery() as clients:
                for node in nodes:
                    clients.start_soon(node.epoch.value, c.NoOp())
                    clients.start_soon(node.epoch.barrier)
        await trio.sleep(6)
        assert cluster.one("leader") is nodes[successor] and not any(node.sessions_ended for node in nodes)
        assert leader.driver.status().term == term + bool(successor)
        view = nodes[source].view
        lost = nodes[target].me
        await seconds_until(lambda: view.alive(lost))
        assert not view.reaches(lost) and view.reaches(nodes[3 - source - target].me)


async def test_leadership_leaves_a_broken_link_while_writes_never_pause(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(globals(), "LATENCY_S", 0.02)
    async with running(0) as cluster, trio.open_nursery() as writers:
        leader = cluster.one("leader")
        lost = cluster.one("follower")
        lost.membership.set_load(LoadReport(sessions=1))
        await trio.sleep(2)
        cluster.broken_at[leader.me, lost.me] = trio.current_time()
        writers.start_soon(lost.epoch.value, c.NoOp())
        await trio.sleep(1.5)
        with trio.fail_after(1.5):
            while leader.driver.status().role == "leader":
                writers.start_soon(leader.epoch.value, c.NoOp())
                await trio.sleep(0.01)


async def test_leadership_stays_if_no_voter_reaches_more_members() -> None:
    async with running(0) as cluster:
        leader = cluster.one("leader")
        lost = cluster.one("follower")
        lost.membership.set_load(LoadReport(sessions=1))
        await trio.sleep(2)
        cluster.broken_at[leader.me, lost.me] = trio.current_time()
        await trio.sleep(1.2)  # When the leader asks, the third member has still heard from it recently.
        for node in cluster.others(lost):
            cluster.broken_at[lost.me, node.me] = trio.current_time()
        await trio.sleep(4)
        assert cluster.one("leader") is leader


def mirror(member: chunk_cluster.Member, store: SegmentStore) -> None:
    """Stores a full chunk on a real disk for each one that the member has in memory, and drops both together."""
    drop = member.disk.drop
    stored = {}
    for chunk_id in member.disk.index.ids():
        data = blake3(chunk_id).digest(MIB)
        full_id = blake3(data).digest()
        stored[chunk_id] = full_id, store.append(full_id, data)
    store.sync()

    def drop_both(chunk_id: bytes, place: Any) -> None:
        drop(chunk_id, place)
        store.drop(*stored.pop(chunk_id))

    member.disk.drop = drop_both  # type: ignore[method-assign]


@pytest.mark.parametrize("how", ["removed", "replaced"])
async def test_space_is_reclaimed_on_every_member_within_two_minutes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, how: str
) -> None:
    monkeypatch.setattr(reclaimer, "ReclaimThrottle", lambda is_busy: lambda size: None)  # it sleeps in real time
    cluster = chunk_cluster.Cluster(tmp_path, 1, chunk_cluster.MEMBERS)
    cluster.random.random = lambda: 0.5  # type: ignore[method-assign]  # nothing fails

    def apply_everywhere() -> None:
        for member in cluster.members:
            member.apply(len(cluster.log))

    with ExitStack() as stack:
        stores = [
            stack.enter_context(closing(SegmentStore(tmp_path / member.name, reserve_bytes=0)))
            for member in cluster.members
        ]
        async with trio.open_nursery() as nursery:
            await cluster.start(nursery)
            client = chunk_cluster.Client(cluster.members[0], "ann")
            await client.log_in()
            upload = (await client.begin(b"file")).upload
            await client.publish(upload, b"".join([await client.store(upload, number) for number in range(2)]))
            apply_everywhere()
            await trio.sleep(1)
            for member, store in zip(cluster.members, stores, strict=True):
                mirror(member, store)
                nursery.start_soon(reclaimer.Reclaimer(store, list, lambda _: set(), lambda: 0.0, pytest.fail).run)
            await trio.sleep(200)
            assert all(store.usage().on_disk >= 2 * MIB for store in stores)
            if how == "removed":
                await client.remove(b"file")
            else:
                await client.publish((await client.begin(b"file")).upload, b"")
            apply_everywhere()
            assert await seconds_until(lambda: all(store.usage().on_disk < 64 << 10 for store in stores), 1) <= 120
            nursery.cancel_scope.cancel()
