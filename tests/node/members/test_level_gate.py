"""Below the previous release's feature level, a node names the members that it waits for, and refuses older ones."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace

import pytest

from raftmft.cluster import hello
from raftmft.cluster.hello import PeerRefused
from raftmft.core import commands as c
from raftmft.core.levels import CURRENT, PREVIOUS_RELEASE
from raftmft.core.machine.state_machine import CommittedEntry
from raftmft.errors import NotApplied
from raftmft.node.members.level_gate import LevelGate
from raftmft.node.runtime.state import ReplicatedState
from raftmft.wire import peer
from tests.support.core.machine_world import MEMBERS, World
from tests.support.peers.peer_nodes import cluster_of, make_self
from tests.support.steady_clock import steady_clock  # noqa: F401

pytestmark = pytest.mark.slow

WAYS_FORWARD = "found on n2. Either upgrade every host to 0.6.0 first.* or stop all hosts, upgrade all"


def gate_of(state, me, addresses=dict, linked=()):
    roster = SimpleNamespace(rows=state.machine.members.list, peer_addresses=addresses, gossip_addresses=addresses)
    return LevelGate(me, state, roster, lambda: frozenset(linked), lambda: tuple(member.id for member in MEMBERS))


@pytest.fixture
def state():
    return ReplicatedState(World(":memory:").machine)


def apply(state, command):
    (outcome,) = state.apply_batch([CommittedEntry(state.applied + 1, 0, c.Envelope(command))])
    assert outcome.ok, outcome


async def test_a_request_fails_with_the_names_of_the_members_that_hold_the_level_back(state, autojump_clock):
    gate = gate_of(state, SimpleNamespace(member="id-n1"))
    apply(state, c.MemberBoot("id-n2", b"nonce", "0.5.0", PREVIOUS_RELEASE - 1))
    with pytest.raises(NotApplied, match="feature level 1, .* Waiting for n2, n3: .*raftmft recover"):
        await gate.require()


def test_a_member_that_is_linked_or_has_reported_the_level_is_not_awaited(state):
    gate = gate_of(state, SimpleNamespace(member="id-n1"), linked=["id-n2"])
    assert gate.awaited() == ["n3"]
    assert "raftmft member remove n3" in gate.reason()
    apply(state, c.MemberBoot("id-n3", b"nonce", "0.6.0", PREVIOUS_RELEASE))
    assert gate.awaited() == []


def test_the_gate_opens_at_the_level_of_the_previous_release(state):
    gate = gate_of(state, SimpleNamespace(member="id-n1"))
    for member in MEMBERS:
        apply(state, c.MemberBoot(member.id, b"nonce", "1", CURRENT.newest))
    apply(state, c.FeatureRaise(PREVIOUS_RELEASE - 1))
    assert not gate.is_open
    apply(state, c.FeatureRaise(PREVIOUS_RELEASE))
    assert gate.is_open


@pytest.fixture
def n2_greets_with_version_1(monkeypatch):
    def lowered(encode):
        return lambda message: encode(replace(message, version=1) if message.member == "id-n2" else message)

    monkeypatch.setattr(peer, "encode_hello", lowered(peer.encode_hello))
    monkeypatch.setattr(peer, "encode_welcome", lowered(peer.encode_welcome))


@pytest.mark.usefixtures("n2_greets_with_version_1")
async def test_a_release_that_does_not_answer_an_inquiry_is_refused_when_it_is_dialed(tmp_path, state):
    async with cluster_of(tmp_path, "id-n2") as cluster:
        old = cluster.nodes["id-n2"]
        me, fingerprint = make_self(tmp_path / "n1", "id-n1", cluster.authority)
        cluster.directory[fingerprint] = "id-n1"
        linked = []
        gate = gate_of(state, me, lambda: {"id-n2": old.address}, linked)
        me.check_release = gate.check_release
        with pytest.raises(PeerRefused, match=WAYS_FORWARD) as refusal:
            await hello.dial(me, "id-n2", old.address, peer.BULK, lambda: cluster.directory)
        assert gate.reason() == str(refusal.value)
        linked.append("id-n3")
        assert "raftmft member remove n2" in gate.reason(), "the refused host may be lost during the upgrade"
        assert gate.gossip_addresses() == {}, "otherwise, its status would count on this member"

        old.me.intercept = lambda _, asked: asked.recovery and peer.Welcome(1, "id-n2", recovery=peer.RecoveryNote())
        (await hello.dial(me, "id-n2", old.address, peer.BULK, lambda: cluster.directory)).close()
        gate.link_up("id-n2")
        assert gate.gossip_addresses() == {"id-n2": old.address}


@pytest.mark.usefixtures("n2_greets_with_version_1")
async def test_an_older_release_that_dials_is_sent_the_ways_forward(tmp_path, state):
    async with cluster_of(tmp_path, "id-n1", "id-n2") as cluster:
        new = cluster.nodes["id-n1"]
        old = cluster.nodes["id-n2"]
        new.me.check_release = gate_of(state, new.me, lambda: {"id-n2": old.address}).check_release
        with pytest.raises(PeerRefused, match=f"id-n1 refused the link: .*{WAYS_FORWARD}"):
            await hello.dial(old.me, "id-n1", new.address, peer.BULK, lambda: cluster.directory)
