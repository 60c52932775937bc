"""The links between two gateways of a pool. The owner of a passive port treats its peer as a member treats a gateway.

The owner dials the peer's member port, sends POOL_MAGIC and its name, and begins a control link with mutual TLS. Both
pin the certificates that the members have sent. For each data connection, the peer sends `Forward` with a single-use
ticket. If that client is awaited on that port, the owner dials a client link. Otherwise, it sends `Decline`.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
import socket
from collections.abc import Callable
from contextlib import ExitStack, suppress
from typing import cast
from weakref import WeakSet

from raftmft.cluster.gateway_tls import gateway_context, member_context
from raftmft.gateway.dead_connections import KEEPALIVE
from raftmft.gateway.identity import Identity
from raftmft.gateway.passive_ports import PassivePorts
from raftmft.gateway.sockets import Address
from raftmft.gateway.tickets import Tickets
from raftmft.protocols.ftp.data_ports import PassivePort
from raftmft.protocols.pump import Pump
from raftmft.text.addresses import address_text
from raftmft.wire import gateway as wire
from raftmft.wire.frames import FrameError
from raftmft.wire.gateway import Decline, Forward, Message, Peer, Report

log = logging.getLogger(__name__)

DIAL_LIMIT_S = 3.0
ANSWER_LIMIT_S = 10.0


class _Channel(asyncio.Protocol):
    """Either end of a control link. It ends if the other has the wrong certificate, is silent, or does not read."""

    def __init__(self, certificate: bytes, handle: Callable[[_Channel, Message], None]) -> None:
        self._certificate = certificate
        self._handle = handle
        self._reader = wire.MessageReader()
        self._loop = asyncio.get_running_loop()
        self.ended = asyncio.Event()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport, self._heard_s = cast(asyncio.Transport, transport), self._loop.time()
        if transport.get_extra_info("ssl_object").getpeercert(binary_form=True) != self._certificate:
            self.close()
        self._beat()

    def data_received(self, data: bytes) -> None:
        self._heard_s = self._loop.time()
        try:
            for message in self._reader.feed(data):
                if not self.ended.is_set():
                    self._handle(self, message)
        except FrameError:
            self.close()

    def pause_writing(self) -> None:
        self.close()

    def connection_lost(self, exc: Exception | None) -> None:
        self.ended.set()

    def send(self, message: Message) -> None:
        if not self.ended.is_set() and not self._transport.is_closing():
            self._transport.write(wire.encode(message))

    def close(self) -> None:
        if not self.ended.is_set():
            self.ended.set()
            self._transport.abort()

    def _beat(self) -> None:
        if self._loop.time() - self._heard_s > wire.SILENCE_S:
            self.close()
        if not self.ended.is_set():
            self.send(Report())
            self._loop.call_later(wire.HEARTBEAT_S, self._beat)


class PeerLink:
    """Both control links with one peer, until `close`. `on_change` is called when `can_forward` may have changed."""

    def __init__(
        self, identity: Identity, peer: Peer, own: PassivePorts, tickets: Tickets, on_change: Callable[[], None]
    ) -> None:
        self._identity = identity
        self.peer = peer
        self._own = own
        self._tickets = tickets
        self._on_change = on_change
        self._loop = asyncio.get_running_loop()
        self._accepted: _Channel | None = None
        self._ending: asyncio.Task[bool] | None = None
        self._dial_now = asyncio.Event()
        self._fetching: dict[PassivePort, asyncio.Task[None]] = {}
        self._pumps: WeakSet[Pump] = WeakSet()
        self._is_closed = False
        self._dialing = self._loop.create_task(self._keep_connected())

    def close(self) -> None:
        """Ends the links, and resets the connections that the peer has forwarded."""
        self._is_closed = True
        for task in (self._dialing, *self._fetching.values()):
            task.cancel()
        if self._accepted is not None:
            self._accepted.close()
        for pump in list(self._pumps):
            pump.close()

    # --- the peer's ports -------------------------------------------------------------------------
    @property
    def can_forward(self) -> bool:
        """Whether the peer has connected to this gateway."""
        return self._accepted is not None and not self._accepted.ended.is_set()

    async def accept(self, connection: socket.socket) -> None:
        """Begins TLS on a connection that claims to be the peer's, and detaches it. Raises OSError."""
        context = gateway_context(self._identity.certificate, self._identity.key, self.peer.certificate)
        channel = _Channel(self.peer.certificate, self._handle_answer)
        await self._loop.connect_accepted_socket(
            lambda: channel, socket.socket(fileno=connection.detach()), ssl=context
        )
        if self._is_closed or channel.ended.is_set():
            return channel.close()
        if self._accepted is not None:
            self._accepted.close()
        self._accepted, self._ending = channel, self._loop.create_task(channel.ended.wait())
        self._ending.add_done_callback(lambda _: self._on_change())
        log.info("the gateway %s of the pool has connected", self.peer.name)
        self._dial_now.set()
        self._on_change()

    async def forward(self, port: int, client_host: str) -> socket.socket:
        """Returns a link to the peer's session that awaits this client. Raises OSError."""
        if self._accepted is None or not self.can_forward:
            raise ConnectionError("it is not connected")
        ticket = secrets.token_bytes(wire.TICKET_SIZE)
        self._accepted.send(Forward(ticket, port, client_host))
        async with asyncio.timeout(ANSWER_LIMIT_S):
            return await self._tickets.link_of(ticket)

    def _handle_answer(self, _: _Channel, message: Message) -> None:
        if isinstance(message, Decline):
            self._tickets.resolve(message.ticket, ConnectionError("no session awaits this client on that port"))

    # --- this gateway's ports ---------------------------------------------------------------------
    async def _keep_connected(self) -> None:
        has_warned = False
        while True:
            self._dial_now.clear()
            try:
                await self._serve_requests()
                has_warned = False
            except OSError as error:
                if not has_warned:
                    log.warning(
                        "cannot connect to the gateway %s at %s (%s); see raftmft doctor",
                        self.peer.name,
                        address_text(self.peer.host, self.peer.port),
                        error.strerror or "no answer",
                    )
                has_warned = True
            with suppress(TimeoutError):
                async with asyncio.timeout(wire.HEARTBEAT_S):
                    await self._dial_now.wait()

    async def _serve_requests(self) -> None:
        """Returns when the control link has ended. Raises OSError if there is none."""
        context = member_context(self._identity.certificate, self._identity.key)
        name = self._identity.name.encode()
        with await _connect_by_name(self.peer.host, self.peer.port) as link:
            self._address: Address = link.getpeername()[:2]
            link.sendall(wire.POOL_MAGIC + bytes([len(name)]) + name)
            _, channel = await self._loop.create_connection(
                lambda: _Channel(self.peer.certificate, self._handle_request),
                sock=socket.socket(fileno=link.detach()),
                ssl=context,
                server_hostname="",
                ssl_handshake_timeout=wire.SILENCE_S,
            )
        try:
            await channel.ended.wait()
        finally:
            channel.close()

    def _handle_request(self, channel: _Channel, message: Message) -> None:
        if not isinstance(message, Forward):
            return
        port = self._own.waiting.get(message.port)
        if port is None or port in self._fetching or not port.admits(message.host):
            channel.send(Decline(message.ticket))
        else:
            self._fetching[port] = self._loop.create_task(self._fetch(channel, port, message.ticket))

    async def _fetch(self, channel: _Channel, port: PassivePort, ticket: bytes) -> None:
        try:
            with ExitStack() as unless_taken:
                link = unless_taken.enter_context(await _connect(self._address))
                if self._own.waiting.get(port.port) is not port:
                    raise ConnectionError("the port was released meanwhile")
                link.sendall(wire.MAGIC + ticket)
                port.take(link, self._joined)
                unless_taken.pop_all()
        except OSError:
            channel.send(Decline(ticket))
        finally:
            del self._fetching[port]

    def _joined(self, pump: Pump) -> None:
        self._pumps.add(pump)
        if self._is_closed:
            pump.close()


async def _connect_by_name(host: str, port: int) -> socket.socket:
    *first, last = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
    for row in first:
        with suppress(OSError):
            return await _connect((str(row[4][0]), port))
    return await _connect((str(last[4][0]), port))


async def _connect(address: Address) -> socket.socket:
    with ExitStack() as on_failure:
        link = on_failure.enter_context(socket.socket(socket.AF_INET6 if ":" in address[0] else socket.AF_INET))
        link.setblocking(False)
        link.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for option, value in (*KEEPALIVE, (socket.TCP_NODELAY, 1)):
            link.setsockopt(socket.IPPROTO_TCP, option, value)
        async with asyncio.timeout(DIAL_LIMIT_S):
            await asyncio.get_running_loop().sock_connect(link, address)
        on_failure.pop_all()
    return link
