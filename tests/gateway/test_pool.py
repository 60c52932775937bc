"""The gateways of a pool divide the passive ports, and accept forwarded connections only from each other."""

import asyncio
from contextlib import ExitStack, closing
from dataclasses import replace
from types import SimpleNamespace

import pytest
import uvloop

from raftmft.cli.server.dev import free_ports
from raftmft.cluster.gateway_tls import new_identity
from raftmft.gateway.identity import Identity
from raftmft.gateway.member_port import MemberPort
from raftmft.gateway.passive_ports import REMEMBERED_S, PassivePorts
from raftmft.gateway.pool import Pool, shares_of
from raftmft.gateway.sockets import Port, read_exactly
from raftmft.gateway.tickets import Tickets
from raftmft.protocols.ftp.data_ports import NoFreePort
from raftmft.protocols.ftp.settings import FtpSettings
from raftmft.protocols.host import AcceptedClient
from raftmft.wire.gateway import Peer

HOST = "127.0.0.1"
CLIENT = "198.51.100.7"


async def listen(ports):
    return await ports.listen(
        FtpSettings(), AcceptedClient(f"{CLIENT}:5000", 0, 0, server_host=HOST), needs_address=True
    )


class Host:
    """A gateway without members. Its pool has no ports to divide, so that the test can give it one."""

    def __init__(self, name, stack):
        identity = Identity(name, b"", None, None, *new_identity("gateway"))
        tickets = Tickets()
        self.ports = PassivePorts(range(0))
        self.attempts = 0
        self.pool = Pool(identity, HOST, self.ports, tickets, None)
        self._member_port = MemberPort(SimpleNamespace(tickets=tickets), None, self.pool)
        port = Port("--member-port", HOST, *free_ports(1), self._serve)
        stack.enter_context(port.socket)
        stack.enter_context(closing(port)).open()
        stack.callback(self.pool.update, ())
        self.peer = Peer(name, HOST, port.number, identity.certificate)

    async def _serve(self, connection, address):
        await self._member_port.serve(connection, address)
        self.attempts += 1


async def until(condition):
    while not condition():
        await asyncio.sleep(0)


def test_shares_are_disjoint_and_a_new_gateway_moves_no_port_between_the_others():
    ports = range(61000, 62000)
    two = shares_of(ports, "ab")
    three = shares_of(ports, "cba")
    assert sorted(sum(three.values(), ())) == list(ports) and min(map(len, three.values())) > 280
    assert all(set(three[name]) < set(two[name]) for name in "ab")
    assert two["a"][:5] == (61001, 61002, 61003, 61007, 61012), "gateways of different versions must agree"


def test_a_port_accepts_only_its_own_client_and_only_once():
    async def main():
        with ExitStack() as stack:
            owner = Host("a", stack)
            other = Host("b", stack)
            owner.pool.update((other.peer,))
            other.pool.update((owner.peer,))
            await until(lambda: owner.pool.reachable() and other.pool.reachable())
            owner.ports.set_share(tuple(free_ports(1)))
            waiting = await listen(owner.ports)
            forward = other.pool._links["a"].forward
            stranger, link, second = await asyncio.gather(
                *(forward(waiting.port, host) for host in (HOST, CLIENT, CLIENT)), return_exceptions=True
            )
            assert isinstance(stranger, ConnectionError) and isinstance(second, ConnectionError)
            with link, await waiting.connection() as connection:
                link.sendall(b"data")
                assert await read_exactly(connection, 4) == b"data"

    uvloop.run(main())


def test_a_replaced_host_gets_no_link_in_either_direction():
    async def main():
        with ExitStack() as stack:
            owner = Host("a", stack)
            replaced = Host("b", stack)
            owner.pool.update((replace(replaced.peer, certificate=new_identity("gateway")[0]),))
            replaced.pool.update((owner.peer,))
            await until(lambda: owner.attempts and replaced.attempts)
            assert not owner.pool.reachable()
            await until(lambda: not replaced.pool.reachable())

    uvloop.run(main())


def test_a_port_that_leaves_the_share_is_closed():
    async def main():
        (number,) = free_ports(1)
        ports = PassivePorts(range(number, number + 1))
        await listen(ports)
        ports.set_share(())
        assert not ports.waiting
        with pytest.raises(NoFreePort):
            await listen(ports)
        assert ports.outcomes() == {"no_free_port": 1}

    uvloop.run(main())


def test_an_unused_port_and_a_private_address_are_reported_for_a_while():
    async def main():
        (number,) = free_ports(1)
        now_s = 0.0
        ports = PassivePorts(range(number, number + 1), lambda: now_s)
        (await listen(ports)).close()
        assert (ports.outcomes(), ports.private_address()) == ({"timed_out": 1}, HOST)
        now_s = REMEMBERED_S
        assert (ports.outcomes(), ports.private_address()) == ({}, "")

    uvloop.run(main())
