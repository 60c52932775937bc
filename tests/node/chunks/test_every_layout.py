"""Promise 13 for every layout: after each failure that the model calls tolerable, real replicators store and read.

Members that differ only in their names are interchangeable, so one of each kind serves. Copies between zones arrive
last, and copies that are still in transit at an acknowledgment are lost.
"""

from __future__ import annotations

from dataclasses import replace
from itertools import combinations, combinations_with_replacement, count, product

import pytest
import trio

from raftmft.cluster.fetcher import ChunkUnavailable
from raftmft.cluster.replicator import NoSpaceLeft, NotEnoughHolders
from raftmft.coordination import partitions
from raftmft.coordination.survival import ClusterModel
from raftmft.node.chunks import write_policy
from raftmft.node.chunks.write_policy import PATIENCE_S, Shortfall, WritePolicy
from raftmft.node.members.view import ClusterView
from tests.support.node.layouts import NEAR_S, Host, Layout, hosts

pytestmark = [pytest.mark.slow, pytest.mark.contract(13)]

CONGESTED_S = PATIENCE_S + 1
SETTLED_CHUNKS = [bytes([number]) * 32 for number in range(32)]
ODDITIES = {
    "standby": {"mode": "standby"},
    "weightless": {"weight": 0},
    "heavy": {"weight": 1000},
    "full": {"is_full": True},
    "non-voter": {"votes": False},
}


def plain_layouts(size):
    """Yields every division into up to three zones with any number of witnesses, and each of those without zones."""
    shapes = [(storing, total - storing) for total in range(size + 1) for storing in range(total + 1)]
    for zones in combinations_with_replacement(shapes, 3):
        if sum(map(sum, zones)) == size and any(storing for storing, _ in zones):
            members = []
            for zone, (storing, witnesses) in zip("abc", zones, strict=True):
                members += [Host(zone)] * storing + [Host(zone, "witness")] * witnesses
            yield members
    for witnesses in range(size):
        yield [Host()] * (size - witnesses) + [Host(mode="witness")] * witnesses


def layouts(size, oddity):
    """Yields the plain layouts, or those in which one storing member, of each zone in turn, has the oddity."""
    for members in plain_layouts(size):
        named = {f"{host.zone or 'n'}{number}": host for number, host in enumerate(members)}
        if oddity == "plain":
            yield named
            continue
        for name in servers(named):
            changed = {**named, name: replace(named[name], **ODDITIES[oddity])}
            if any(host.votes for host in changed.values()):
                yield changed


def servers(members, without=()):
    return list(
        {host: name for name, host in members.items() if host.mode != "witness" and name not in without}.values()
    )


def tolerable_failures(model):
    """Returns each set of members that the model can do without. That includes all that `status` claims."""
    names = [member.id for member in model.members]
    tolerated = model.tolerance().members
    found = []
    for size in range(len(names)):
        candidates = list(map(set, combinations(names, size)))
        tolerable = [lost for lost in candidates if not model.obstacles(lost)]
        assert not 0 < size <= tolerated or tolerable == candidates
        if size and not tolerable:
            break
        found += tolerable
    for zone in {member.zone for member in model.members} - {""}:
        assert model.zone_obstacle(zone) or {member.id for member in model.members if member.zone == zone} in found
    return found


class Trial:
    """The checks of one layout."""

    def __init__(self, layout):
        self.layout = layout
        self._numbers = count()
        self._failures = {}

    def failures(self):
        model = self.layout.facts().model
        if model not in self._failures:
            self._failures[model] = tolerable_failures(model)
        return self._failures[model]

    async def upload(self, server):
        for node in self.layout.nodes.values():
            node.policy.few_copies = Shortfall()
            node.policy.single_zone = Shortfall()
        return await self.layout.nodes[server].upload(b"%d" % next(self._numbers))

    async def serve(self, without):
        remaining = servers(self.layout.hosts, without)
        assert remaining and self.layout.has_quorum()
        for writer, reader in zip(remaining, [*remaining[1:], remaining[0]], strict=True):
            assert await self.layout.nodes[reader].fetcher.read(await self.upload(writer))

    async def run(self):
        layout = self.layout
        if not (failures := self.failures()):
            return
        view = next(iter(layout.nodes.values())).view
        settled = {view.takers(chunk_id, layout.has_space)[: view.replicas()] for chunk_id in SETTLED_CHUNKS}
        for holders, lost in product(settled, failures):
            assert any(map(layout.has_space, set(holders) - lost)), f"an old file is lost with {lost}"
        for server, far_s in product(servers(layout.hosts), (CONGESTED_S, 10 * NEAR_S)):
            layout.far_s = far_s
            if set() not in failures:
                continue  # uploads fail until the full member is gone
            holders = layout.holders(await self.upload(server))
            for lost in self.failures():
                assert holders - lost, f"a file that {server} has just acknowledged is lost with {lost}"
        kinds = {tuple(sorted(repr(layout.hosts[name]) for name in lost)): lost for lost in failures}
        for lost in kinds.values():
            layout.down = lost
            await self.serve(lost)
        layout.down = set()
        for one, other in combinations(sorted({host.zone for host in layout.hosts.values()}), 2):
            await self.partition(one, other)

    async def partition(self, one, other):
        layout = self.layout
        zones = [[name for name, host in layout.hosts.items() if host.zone == zone] for zone in (one, other)]
        layout.exclude(frozenset())
        layout.cut = {*product(*zones), *product(*reversed(zones))}
        model = layout.facts().model
        if not model.obstacles():
            excluded = partitions.losing_side(model, layout.voters[0])
            layout.exclude(excluded)
            await self.serve(excluded)


async def check(members, replicas):
    async with trio.open_nursery() as nursery:
        layout = Layout(members, replicas, nursery)
        for node in layout.nodes.values():  # fewer looks at a congested line
            node.replicator.timings = replace(node.replicator.timings, retry_s=PATIENCE_S / 4)
        try:
            await Trial(layout).run()
        except Exception as error:
            error.add_note(f"{replicas} copies on {members}; down: {layout.down}; cut: {layout.cut}")
            raise
        nursery.cancel_scope.cancel()


def cases():
    for size, oddity in product(range(1, 8), ["plain", *ODDITIES]):
        for replicas in range(1, size + 1):
            is_long = oddity != "plain" and (size == 7 or (size == 6 and replicas != 3))
            yield pytest.param(size, replicas, oddity, marks=[pytest.mark.soak] if is_long else [])


@pytest.mark.parametrize(("size", "replicas", "oddity"), list(cases()))
async def test_every_tolerable_failure_is_survived(size, replicas, oddity, autojump_clock):
    for members in layouts(size, oddity):
        if sum(host.mode != "witness" for host in members.values()) >= replicas:
            await check(members, replicas)


def no_own_stand_in(demand=write_policy.Demand, **fields):
    return demand(**{**fields, "may_stand_in": False})


TWO_SITES = "a1 a2 b1 b2 w1"
MUTANTS = {
    "the serving member is no stand-in": (TWO_SITES, write_policy, "Demand", no_own_stand_in),
    "uploads ignore zones": (TWO_SITES, WritePolicy, "second_zone", lambda *_: []),
    "uploads wait for a dead zone": (TWO_SITES, ClusterView, "is_present", lambda *_: True),
    "no side is chosen": (TWO_SITES, partitions, "losing_side", lambda *_: frozenset()),
    "the write quorum is never lowered": ("a1 b1 w1", ClusterModel, "quorum_with", lambda *_: 2),
    "no extra copy is awaited": ("a1 a2 a3 b1 c1", WritePolicy, "awaited_among", lambda *_: 2),
    "a missing copy is not reported": ("a1 a2 a3 b1 c1", Shortfall, "note", lambda *_: None),
    "the model ignores content": ("n1 n2 n3 n4 n5 n6 n7", ClusterModel, "_zones_keep_content", lambda *_: True),
}


@pytest.mark.parametrize("mutant", MUTANTS)
async def test_a_broken_rule_is_detected(mutant, monkeypatch, autojump_clock):
    names, *patch = MUTANTS[mutant]
    await check(hosts(names), 3)
    monkeypatch.setattr(*patch)
    with pytest.raises(ExceptionGroup) as caught:
        await check(hosts(names), 3)
    assert caught.group_contains((AssertionError, NotEnoughHolders, NoSpaceLeft, ChunkUnavailable))
