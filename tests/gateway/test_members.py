"""A gateway chooses among its members by their offers, and lets each ticket open one client link."""

import asyncio
import socket
from collections import Counter
from dataclasses import replace
from unittest.mock import Mock

import pytest

from raftmft.cluster.gateway_tls import new_identity
from raftmft.gateway import identity
from raftmft.gateway.cluster_choice import ClusterChoice
from raftmft.gateway.members import Banned, ControlLink, Declined, Members
from raftmft.wire import gateway as wire
from raftmft.wire.gateway import MAX_NEW_CLIENTS, Decline, Goodbye, Offer, Open, Rules, Welcome
from raftmft.wire.gateway_token import GatewayToken

REQUEST = Open(bytes(16), "sftp", "192.0.2.1", 4000, 30_000)


class FakeMember(asyncio.Transport):
    """The other end of a control link."""

    def __init__(self, members, name, cluster_id="c", **offer):
        super().__init__()
        self.received = []
        self.is_closed = False
        self._reader = wire.MessageReader()
        self.link = ControlLink(members)
        self.link.connection_made(self)
        self.say(Welcome(cluster_id, name, name), Rules(), Offer(**{"ranks": {"sftp": 0}, **offer}))

    def say(self, *messages):
        self.link.data_received(b"".join(map(wire.encode, messages)))

    def write(self, data):
        self.received += self._reader.feed(data)

    def is_closing(self):
        return self.is_closed

    def abort(self):
        if not self.is_closed:
            self.is_closed = True
            self.link.connection_lost(None)

    close = abort


def with_members(test):
    async def run():
        await test(Members(b"secret", ClusterChoice([], lambda _: None), lambda: None, lost_s=0))

    return lambda: asyncio.run(run())


async def ask(members, protocol="sftp"):
    """Returns the name of the chosen member, and the task that waits for its client link."""
    member = members.candidates(protocol, ())[0]
    task = asyncio.create_task(members.open(member, REQUEST))
    await asyncio.sleep(0)
    return member.name, task


@with_members
async def test_a_burst_evens_out_the_scores_in_proportion_to_the_weights(members):
    FakeMember(members, "busy", score=6.0)
    FakeMember(members, "idle")
    FakeMember(members, "large", step=0.5)
    FakeMember(members, "standby", ranks={"sftp": 5})
    assert Counter([(await ask(members))[0] for _ in range(34)]) == {"busy": 4, "idle": 10, "large": 20}


@with_members
async def test_clients_already_included_in_the_score_of_a_member_are_not_counted_twice(members):
    first = FakeMember(members, "first")
    for _ in range(3):
        await ask(members)
    FakeMember(members, "second", score=4.0)
    first.say(Offer({"sftp": 0}, score=3.0, handled=3))
    assert (await ask(members))[0] == "first"


@with_members
async def test_a_member_that_declines_gets_no_client_until_its_next_offer(members):
    member = FakeMember(members, "a")
    _, task = await ask(members)
    member.say(Decline(member.received[-1].ticket, is_banned=True))
    with pytest.raises(Banned):
        await task
    _, task = await ask(members)
    member.say(Decline(member.received[-1].ticket))
    with pytest.raises(Declined):
        await task
    assert not members.candidates("sftp", ())
    member.say(Offer({"sftp": 0}))
    assert members.candidates("sftp", ()) and not members.candidates("https", ())


@with_members
async def test_a_ticket_works_once_and_not_after_its_client_has_left(members):
    member = FakeMember(members, "a")
    (_, served), (_, abandoned) = await ask(members), await ask(members)
    first, second = (message.ticket for message in member.received[-2:])
    abandoned.cancel()
    with socket.socket() as link:
        assert [members.tickets.resolve(ticket, link) for ticket in (second, first, first)] == [False, True, False]
        assert await served is link


@with_members
async def test_the_clients_that_wait_for_a_member_are_bounded_and_released_when_it_disconnects(members):
    member = FakeMember(members, "a")
    tasks = [(await ask(members))[1] for _ in range(MAX_NEW_CLIENTS + 1)]
    tasks.append(asyncio.create_task(members.open(member.link.member, replace(REQUEST, worker=7))))
    await asyncio.sleep(0)
    assert [one.worker for one in member.received if isinstance(one, Open)] == [None] * MAX_NEW_CLIENTS + [7]
    member.abort()
    assert all(isinstance(error, ConnectionError) for error in await asyncio.gather(*tasks, return_exceptions=True))


@with_members
async def test_transfers_survive_a_reconnection_but_not_the_loss_of_their_member(members):
    returning = FakeMember(members, "returning")
    lost = FakeMember(members, "lost")
    pumps = {one: asyncio.get_running_loop().create_future() for one in (returning, lost)}
    for one, closed in pumps.items():
        one.link.member.pumps[type("Pump", (), {"close": lambda _, closed=closed: closed.set_result(None)})()] = None
        one.abort()
    FakeMember(members, "returning")
    await pumps[lost]
    assert not pumps[returning].done()


@with_members
async def test_a_restored_cluster_is_refused_while_its_original_is_connected(members):
    FakeMember(members, "a")
    restored = FakeMember(members, "b", "restored")
    assert isinstance(restored.received[-1], Goodbye) and restored.is_closed
    assert [member.name for member in members.candidates("sftp", ())] == ["a"]


@pytest.mark.parametrize("served", ["original", "recovered"])
def test_a_cluster_that_arrives_just_after_the_original_disconnected_is_served_unless_that_returns(served):
    @with_members
    async def run(members):
        original = FakeMember(members, "original")
        given_up = asyncio.Event()
        original.link.member.pumps[Mock(close=given_up.set)] = None
        original.abort()
        assert FakeMember(members, "recovered", "recovered").is_closed
        if served == "original":
            FakeMember(members, "original")
        else:
            await given_up.wait()
        FakeMember(members, "recovered", "recovered")
        assert [member.name for member in members.candidates("sftp", ())] == [served]

    run()


def test_a_refused_or_replaced_cluster_stays_refused_across_restarts(tmp_path):
    token = GatewayToken("dmz", bytes(32), new_identity("member")[0])

    def accepts_after_restart(cluster_id, is_in_use=False):
        identity.store(tmp_path, token)
        return identity.load(tmp_path).clusters.accepts(cluster_id, is_in_use=is_in_use)

    assert accepts_after_restart("original") and not accepts_after_restart("copy", is_in_use=True)
    assert not accepts_after_restart("copy") and accepts_after_restart("original")
    assert accepts_after_restart("successor") and not accepts_after_restart("original")
    token = replace(token, secret=b"n" * 32)
    assert accepts_after_restart("copy")


@with_members
async def test_the_options_of_a_member_without_a_quorum_are_ignored(members):
    FakeMember(members, "current").say(Rules(rate_per_address=5), Offer({"sftp": 0}))
    FakeMember(members, "outdated", ranks={})
    assert members.rules.rate_per_address == 5
