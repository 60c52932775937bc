"""Divides the passive ports among the gateways behind one load balancer, which are a *pool*.

Each port belongs to one gateway, so its number identifies the session. The other gateways, its *peers*, listen on that
port too, and forward its connections to the owner (peer_links.py). While the owner is not connected, they refuse those
connections, so that a load balancer can try another gateway.
"""

from __future__ import annotations

import asyncio
import hashlib
import socket
import ssl
from collections.abc import Callable, Collection, Coroutine
from contextlib import suppress
from functools import partial
from typing import Any

from raftmft.errors import ConfigError
from raftmft.gateway.identity import Identity
from raftmft.gateway.passive_ports import PassivePorts
from raftmft.gateway.peer_links import PeerLink
from raftmft.gateway.sockets import Address, Port, read_exactly
from raftmft.gateway.tickets import Tickets
from raftmft.store import descriptors
from raftmft.wire.gateway import MAX_POOL_PORTS, Peer

Forwarder = Callable[[PeerLink, socket.socket, Address], Coroutine[Any, Any, None]]


def shares_of(ports: range, names: Collection[str]) -> dict[str, tuple[int, ...]]:
    """Divides the ports by rendezvous hashing, so that a change of the pool moves none between the remaining gateways.

    Gateways of different versions must get the same result.
    """
    owners = {port: max(names, key=lambda name: hashlib.sha256(f"{port} {name}".encode()).digest()) for port in ports}
    return {name: tuple(port for port in ports if owners[port] == name) for name in names}


class Pool:
    """This gateway's part in its pool. `forward` serves a connection to a peer's port, and runs in one of `tasks`."""

    def __init__(
        self, identity: Identity, listen: str, own: PassivePorts, tickets: Tickets, forward: Forwarder
    ) -> None:
        self._identity = identity
        self._listen = listen
        self._own = own
        self._tickets = tickets
        self._forward = forward
        self._is_forwarding = True
        self._peers: tuple[Peer, ...] = ()
        self._links: dict[str, PeerLink] = {}
        self._shares: dict[str, tuple[int, ...]] = {}
        self._ports: dict[tuple[PeerLink, int], Port] = {}
        self.tasks: set[asyncio.Task[None]] = set()
        self.unopened = 0
        """The number of the connected peers' ports on which this gateway cannot listen."""

    def reachable(self) -> tuple[str, ...]:
        """Returns the names of the peers to which this gateway can forward."""
        return tuple(name for name, link in self._links.items() if link.can_forward)

    def update(self, peers: tuple[Peer, ...]) -> None:
        """Follows the members' list, and retries unopened ports. What a former peer has forwarded is reset."""
        if peers != self._peers:
            self._peers, name, ports = peers, self._identity.name, self._own.range
            self._shares = shares_of(ports[:MAX_POOL_PORTS] if peers else ports, [name, *(one.name for one in peers)])
            self._own.set_share(self._shares[name])
            self._adjust_links({peer.name: peer for peer in peers if peer.certificate})
            self._adjust_ports()
        elif self.unopened:
            self._adjust_ports()

    def stop_forwarding(self) -> None:
        """Closes the peers' ports permanently. The peers can still forward to this gateway's sessions."""
        self._is_forwarding = False
        self._adjust_ports()

    async def accept(self, connection: socket.socket) -> bool:
        """Serves a connection that began with POOL_MAGIC. Returns whether it has a new owner. Raises OSError."""
        (length,) = await read_exactly(connection, 1)
        name = (await read_exactly(connection, length)).decode(errors="replace")
        if (link := self._links.get(name)) is None:
            return False
        try:
            await link.accept(connection)
        except ssl.SSLError:
            raise ConnectionError(f"it lacks the key of the gateway {name}") from None
        return True

    def _adjust_links(self, enrolled: dict[str, Peer]) -> None:
        for name, link in list(self._links.items()):
            if name in enrolled and enrolled[name].certificate == link.peer.certificate:
                link.peer = enrolled[name]
            else:
                self._links.pop(name).close()
        for name in enrolled.keys() - self._links.keys():
            self._links[name] = PeerLink(self._identity, enrolled[name], self._own, self._tickets, self._adjust_ports)

    def _adjust_ports(self) -> None:
        wanted = {
            (self._links[name], number)
            for name in self.reachable()
            for number in self._shares[name]
            if self._is_forwarding
        }
        for key in self._ports.keys() - wanted:
            port = self._ports.pop(key)
            port.close()
            port.socket.close()
        for link, number in wanted - self._ports.keys():
            with suppress(ConfigError):
                port = Port("--ftp-passive-ports", self._listen, number, partial(self._forward, link))
                if not descriptors.are_few(2 * port.socket.fileno()):  # half of them are left to clients
                    port.open()
                if not port.is_open:
                    port.socket.close()
                    break
                self._ports[link, number], port.tasks = port, self.tasks
        self.unopened = len(wanted) - len(self._ports)
