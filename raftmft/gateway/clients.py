"""Serves a client's connection: admits it, gets a client link from a member, and joins the two."""

from __future__ import annotations

import asyncio
import logging
import secrets
import socket
from contextlib import ExitStack, closing, suppress
from dataclasses import replace
from typing import NamedTuple

from raftmft.cluster.accepting import has_left
from raftmft.core.identity.credentials.bans import covers, parse_host
from raftmft.core.protocols import FTPS, HTTPS, SFTP
from raftmft.errors import Overloaded
from raftmft.gateway.admission import Admission, AdmissionRefused
from raftmft.gateway.dead_connections import is_unanswered
from raftmft.gateway.members import Banned, Carried, Declined, Member, Members
from raftmft.gateway.passive_ports import ARRIVAL_ADVICE, PassivePorts
from raftmft.gateway.peer_links import PeerLink
from raftmft.gateway.settings import GatewaySettings
from raftmft.gateway.sockets import Address, peek, read_exactly
from raftmft.logs.lines import fields
from raftmft.logs.rate_limit import LimitedLog
from raftmft.protocols.ftp.control import keep_alive
from raftmft.protocols.ftp.entry import EntrySession, forwarding_pump
from raftmft.protocols.ftp.settings import FtpSettings
from raftmft.protocols.host import AcceptedClient
from raftmft.protocols.login_queue import turn
from raftmft.protocols.pump import ClosePolicy, Pump, Pumps
from raftmft.store import descriptors
from raftmft.text.addresses import address_text
from raftmft.text.passive import advertised_of, port_range_of
from raftmft.wire.frames import FrameError
from raftmft.wire.gateway import IMPLICIT_FTPS, TICKET_SIZE, Open
from raftmft.wire.preface import ACCEPTED, WORKER_SIZE
from raftmft.wire.proxy_header import MAX_BYTES, HeaderReader, ProxyHeader
from raftmft.wire.refusal import TLS_ALERT, ftp_refusal, refusal

log = logging.getLogger(__name__)

PROXY_LIMIT_S = 5.0
FIRST_WORD_S = 3.0
"""A member that has not accepted a client by then is passed over, unless it is the last one."""
PATIENCE_S = 3.0
"""How long a client waits while no member can serve it, to ride out an election."""
LOOK_AGAIN_S = 0.1
MAX_LINGERING = 64
"""This many refused connections stay open until the client has read the reason, which a reset could discard."""
LINGER_S = 2.0
"""How long such a connection stays open at most."""
CHECK_LINK_S = 2.0
BUSY = "too many connections: try again in a moment"
FEW_DESCRIPTORS = "the gateway is running out of file descriptors (raise ulimit -n)"
NO_MEMBER = "no member of the cluster can serve now, try again later"


class Service(NamedTuple):
    """What a port serves."""

    protocol: str
    is_implicit: bool = False

    @property
    def label(self) -> str:
        """Its key in `Report.ports`."""
        return IMPLICIT_FTPS if self.is_implicit else self.protocol

    def refusal(self, text: str) -> bytes:
        """Returns what a refused client is sent. A gateway has no key with which it could say more in TLS."""
        if self.protocol == SFTP:
            return refusal(text)
        return TLS_ALERT if self.protocol == HTTPS or self.is_implicit else ftp_refusal(text)


class ClientRoute(NamedTuple):
    """A client link that `member` has accepted. For FTPS, `request` asks for a data link of the same session."""

    member: Member
    link: socket.socket
    request: Open


class Clients:
    """The clients of all ports. `listen` is the IP address of those ports. `refused` counts the unserved ones."""

    def __init__(self, settings: GatewaySettings, listen: str, members: Members, admission: Admission) -> None:
        self._members = members
        self._admission = admission
        self._loop = asyncio.get_running_loop()
        self._pumps = Pumps(descriptors.are_few)
        self._ftp = FtpSettings(
            listen,
            port_range_of(settings.ftp_passive_ports),
            advertised_of(settings.ftp_advertise),
            frozenset({*settings.client_ports.values(), settings.member_port}),
            arrival_advice=ARRIVAL_ADVICE,
            is_reserved=descriptors.are_exhausted,
        )
        self.passive = PassivePorts(self._ftp.passive_ports)
        self.refused = self._lingering = 0
        self._refusals = LimitedLog(log)
        self._failures = LimitedLog(log)
        self._unserved = LimitedLog(log)
        self._unforwarded = LimitedLog(log)

    async def serve(self, service: Service, connection: socket.socket, peer: Address) -> None:
        """Takes ownership of a connection, and returns when it has ended. Cancellation resets it."""
        client = peer
        admission = self._admission
        with connection, ExitStack() as counted:
            try:
                async with asyncio.timeout(admission.rules.limit_s) as limit:
                    counted.enter_context(admission.connection())
                    if descriptors.are_few(connection.fileno()):
                        raise AdmissionRefused(FEW_DESCRIPTORS)
                    header = await self._proxy_header(connection, peer)
                    client = (header and header.client) or peer
                    address = parse_host(client[0])
                    assert address is not None
                    counted.enter_context(admission.share(address, service.protocol))
                    left_s = (limit.when() or 0.0) - self._loop.time()
                    limit.reschedule(None)  # waiting does not count toward the time to log in
                    await admission.pace(address, service.protocol, lambda: has_left(connection))
                    session = secrets.token_bytes(TICKET_SIZE) if service.protocol == FTPS else b""
                    request = Open(
                        bytes(TICKET_SIZE),
                        service.protocol,
                        str(address),
                        client[1],
                        0,
                        session,
                        service.is_implicit,
                        header is not None,
                    )
                    gives_up_s = self._loop.time() + PATIENCE_S
                    async with turn(admission.routing, str(address)):
                        limit.reschedule(deadline_s := self._loop.time() + left_s)
                        route = await self._route(request, deadline_s, gives_up_s)
            except Banned:
                self.refused += 1
                return
            except (AdmissionRefused, Overloaded) as error:
                self._refusals.say(
                    "refused a connection from %s: %s", client[0], error, extra=fields(address=client[0])
                )
                counted.close()
                return await self._refuse(connection, service.refusal(BUSY))
            except TimeoutError:
                route = None
            if route is None:
                self._unserved.say(
                    "no member can serve the %s connection from %s; see raftmft status",
                    service.protocol.upper(),
                    client[0],
                    extra=fields(address=client[0]),
                )
                return await self._refuse(connection, service.refusal(NO_MEMBER))
            await self._join(connection, route, header)

    async def forward(self, owner: PeerLink, connection: socket.socket, peer: Address) -> None:
        """Like `serve`, for a data connection to a passive port of another gateway."""
        with connection, ExitStack() as held:
            try:
                held.enter_context(self._admission.connection())
                if descriptors.are_few(connection.fileno()):
                    raise AdmissionRefused(FEW_DESCRIPTORS)
                header = await self._proxy_header(connection, peer)
                address = parse_host(((header and header.client) or peer)[0])
                assert address is not None
                held.enter_context(self._admission.share(address, FTPS))
                link = await owner.forward(connection.getsockname()[1], str(address))
            except (AdmissionRefused, OSError) as error:
                self._unforwarded.say(
                    "did not forward a data connection from %s to the gateway %s: %s",
                    peer[0],
                    owner.peer.name,
                    str(error) or "timed out",
                    extra=fields(address=peer[0]),
                )
                return
            with closing(forwarding_pump(self._pumps, connection, link, is_proxied=header is not None)) as pump:
                while not pump.ended.done() and not is_unanswered(link):
                    await asyncio.wait([pump.ended], timeout=CHECK_LINK_S)
                if not pump.ended.done():
                    self._unforwarded.say(
                        "reset a data connection on which the gateway %s no longer answers", owner.peer.name
                    )

    async def _proxy_header(self, connection: socket.socket, peer: Address) -> ProxyHeader | None:
        """Returns the header of a trusted load balancer, or None for any other peer. Raises AdmissionRefused."""
        if not any(covers(network, parse_host(peer[0])) for network in self._admission.trusted_proxies):
            return None
        reader = HeaderReader()
        try:
            async with asyncio.timeout(PROXY_LIMIT_S):
                while reader.header is None:
                    connection.recv(reader.feed(await peek(connection, MAX_BYTES)))
        except (FrameError, OSError) as error:
            raise AdmissionRefused(
                f"it is in proxy.trusted, but sent no valid PROXY header ({str(error) or 'timed out'})"
            ) from None
        return reader.header

    async def _route(self, request: Open, deadline_s: float, gives_up_s: float) -> ClientRoute | None:
        """Tries the members, the least loaded one first. Waits for one until `gives_up_s`. Raises Banned."""
        tried: set[Member] = set()
        while True:
            if not (candidates := self._members.candidates(request.protocol, tried)):
                if self._loop.time() >= gives_up_s:
                    return None
                await asyncio.sleep(LOOK_AGAIN_S)
                continue
            member = candidates[0]
            tried.add(member)
            try:
                async with asyncio.timeout(FIRST_WORD_S if len(candidates) > 1 else None):
                    return await self._ask(
                        member, replace(request, limit_ms=max(0, int(1000 * (deadline_s - self._loop.time()))))
                    )
            except Declined:
                tried.discard(member)
            except OSError as error:
                self._failures.say(
                    "member %s did not accept a connection (%s)",
                    member.name,
                    str(error) or "timed out",
                    extra=fields(member=member.name, address=request.host),
                )

    async def _ask(self, member: Member, request: Open) -> ClientRoute:
        """Returns once the member has accepted the client, none of whose data has been read. Raises OSError."""
        with ExitStack() as on_failure:
            link = on_failure.enter_context(await self._members.open(member, request))
            if request.protocol == SFTP:
                await peek(link, 1)
            elif await read_exactly(link, 1) != ACCEPTED:
                raise ConnectionError("too many clients are logging in")
            if request.protocol == FTPS:
                request = replace(request, worker=int.from_bytes(await read_exactly(link, WORKER_SIZE)))
            on_failure.pop_all()
        return ClientRoute(member, link, request)

    async def _join(self, connection: socket.socket, route: ClientRoute, header: ProxyHeader | None) -> None:
        member, link, request = route
        rules = self._admission.rules
        address = address_text(request.host, request.port)
        local_host = str(parse_host(connection.getsockname()[0]))
        pump = Pump(self._pumps, connection, link, ClosePolicy(proves_delivery=request.protocol == HTTPS))
        member.pumps[pump] = Carried(link, address, local_host)
        try:
            if request.protocol != FTPS:
                await asyncio.shield(pump.ended)
            elif not pump.ended.done():
                keep_alive(connection, rules.keepalive_s)
                client = AcceptedClient(
                    address,
                    0,
                    0,
                    server_host=(header and header.server_host) or local_host,
                    is_proxied=request.is_proxied,
                )
                settings = replace(
                    self._ftp, trusted_proxies=self._admission.trusted_proxies, allows_active=rules.allows_active
                )
                await EntrySession(
                    self._pumps,
                    pump,
                    settings,
                    client,
                    lambda: self._members.open(member, request),
                    self.passive.listen,
                ).run()
        finally:
            del member.pumps[pump]
            pump.close()

    async def _refuse(self, connection: socket.socket, reason: bytes) -> None:
        self.refused += 1
        self._lingering += 1
        try:
            with suppress(OSError):
                connection.send(reason)
                connection.shutdown(socket.SHUT_WR)
                async with asyncio.timeout(LINGER_S if self._lingering <= MAX_LINGERING else 0):
                    while connection.recv(len(await peek(connection, 4096))):
                        await asyncio.sleep(LOOK_AGAIN_S)
        finally:
            self._lingering -= 1
