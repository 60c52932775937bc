"""A gateway resets the connections that can no longer work, and no others."""

import asyncio
import socket
from contextlib import suppress

import pytest

from raftmft.gateway.dead_connections import DeadConnections, is_unanswered
from raftmft.gateway.members import Carried, Member
from raftmft.node.host import filters
from raftmft.protocols.pump import ClosePolicy, Pump, Pumps
from tests.support.cluster.harness import wait_for


def connected():
    with socket.create_server(("127.0.0.1", 0)) as server:
        return socket.create_connection(server.getsockname()), server.accept()[0]


@pytest.mark.slow  # may need root
def test_a_link_is_unanswered_if_its_packets_are_dropped_but_not_if_its_member_does_not_read():
    (slow, unread), (cut, dropping) = connected(), connected()
    with slow, unread, cut, dropping:
        slow.setblocking(False)
        with suppress(BlockingIOError):
            while True:
                slow.send(bytes(1 << 20))
        if not filters.drop(dropping, filters.EVERYTHING):
            pytest.skip("this kernel allows socket filters only to root")
        cut.send(b"request")
        wait_for("the retransmissions", lambda: is_unanswered(cut, 1))
        assert not is_unanswered(slow, 0) and not is_unanswered(cut, 3_600_000)


def test_only_the_connections_to_an_address_that_has_left_the_host_are_reset():
    async def run():
        addresses = [{"192.0.2.1"}, {"192.0.2.1", "203.0.113.7"}]
        member = Member("a")
        pumps = Pumps(lambda _: False)
        for dialed in ("192.0.2.1", "203.0.113.7", "127.0.0.2"):
            client, link = connected()
            member.pumps[Pump(pumps, client, link, ClosePolicy())] = Carried(link, "198.51.100.1:4000", dialed)
        dead_connections = DeadConnections(addresses.pop)
        for _ in range(2):
            dead_connections.reset([member])
        ended = [carried.dialed_host for pump, carried in member.pumps.items() if pump.ended.done()]
        for pump in member.pumps:
            pump.close()
        return ended

    assert asyncio.run(run()) == ["203.0.113.7"]
