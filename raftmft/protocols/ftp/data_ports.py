"""Makes data connections: passive ports that accept only their own client, and active mode without bounces.

The workers of a node share the passive range without coordination, because the kernel lets only one socket listen on a
port. A port is occupied only until its client has connected. Each client address gets its ports from its own
pseudo-random half of the range, so that it cannot occupy all of them however many sessions it has on however many
workers.
"""

from __future__ import annotations

import asyncio
import errno
import ipaddress
import logging
import random
import secrets
import socket
import time
from collections.abc import Callable
from functools import lru_cache

from raftmft.core.identity.credentials.bans import Address, parse_host
from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.logs.rate_limit import LimitedLog
from raftmft.protocols.ftp.settings import FtpSettings
from raftmft.protocols.host import AcceptedClient
from raftmft.protocols.pump import Pump
from raftmft.text.passive import LOWEST_PORT, port_range_text
from raftmft.wire.frames import FrameError
from raftmft.wire.proxy_header import MAX_BYTES, HeaderReader
from raftmft.wire.worker.ftp import ARRIVED, BAD_HEADER, BOUNCE, DATA_PROBLEMS, EXHAUSTED, STRANGER, TIMED_OUT

log = logging.getLogger(__name__)

CONNECT_LIMIT_S = 30.0
"""How long a transfer waits for its data connection."""
MAX_PORT_S = 300.0
"""A passive port to which the client has not connected is released after this time."""
PROXY_LIMIT_S = RESOLVE_LIMIT_S = 5.0
RESOLVED_FOR_S = 60.0
MAX_PORTS_OF_CLIENT = 512
MAX_AWAITED_HEADERS = 16
MAX_ACCEPTS_A_TURN = BACKLOG = 64
FIRST_EPHEMERAL_PORT = 32768
_logs = {problem: LimitedLog(log) for problem in DATA_PROBLEMS}
_unresolved = LimitedLog(log)
_resolved: dict[str, tuple[str, float]] = {}
"""The IPv4 address of each advertised name, or "", and until when it is used."""


class DataPortError(RaftmftError):
    """There is no data connection. The client may see the text."""


class NoFreePort(DataPortError):
    """No passive port can be opened."""


class ActiveRefused(DataPortError):
    """The node does not connect to the address that the client has named."""


class PassivePort:
    """A port that waits for one client. `advertised` is the IPv4 address for the reply to PASV."""

    def __init__(
        self,
        listener: socket.socket,
        settings: FtpSettings,
        client: AcceptedClient,
        advertised: str,
        *,
        connect_limit_s: float = CONNECT_LIMIT_S,
    ) -> None:
        self._listener = listener
        self._settings = settings
        self._client = client
        self.connect_limit_s = connect_limit_s
        self.port: int = listener.getsockname()[1]
        self.advertised = advertised
        self.outcome = TIMED_OUT
        """ARRIVED, or the likely reason why the client has not."""
        self.on_release: Callable[[], None] = lambda: None
        self.on_forwarded: Callable[[Pump], None] | None = None
        """Is set if another gateway has forwarded the connection, and must be called with its pump."""
        self._loop = asyncio.get_running_loop()
        self._connection: socket.socket | None = None
        self._is_released = asyncio.Event()
        self._headers: dict[socket.socket, tuple[HeaderReader, asyncio.TimerHandle]] = {}
        self._expiry = self._loop.call_later(MAX_PORT_S, self._release)
        self._loop.add_reader(listener.fileno(), self._accept_waiting)

    def expect(self) -> None:
        """Gives the client CONNECT_LIMIT_S to connect, because its transfer has begun."""
        if not self._is_released.is_set():
            self._expiry.cancel()
            self._expiry = self._loop.call_later(self.connect_limit_s, self._time_out)

    async def connection(self) -> socket.socket:
        """Returns the client's connection, which the caller then owns. Raises DataPortError once the port expires."""
        await self._is_released.wait()
        connection = self._connection
        self._connection = None
        if connection is None:
            raise DataPortError(f"No data connection has arrived on port {self.port}.")
        return connection

    def close(self) -> None:
        """Releases the port, and closes a connection that `connection` has not returned."""
        self._release()
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def admits(self, host: str) -> bool:
        """Whether a connection from this address is the client's. If not, that is logged, and the caller closes it."""
        if parse_host(host) == parse_host(self._client.address):
            return True
        self.outcome = STRANGER
        _record(
            self._settings,
            self._client,
            STRANGER,
            f"closed a connection from {parse_host(host)} to its passive port {self.port}",
        )
        return False

    def take(self, connection: socket.socket, on_forwarded: Callable[[Pump], None] | None = None) -> None:
        """Takes ownership of a connection that it `admits`, and releases the port."""
        self._connection = connection
        self.on_forwarded = on_forwarded
        self.outcome = ARRIVED
        self._release()

    def _time_out(self) -> None:
        self._release()
        _record(
            self._settings,
            self._client,
            TIMED_OUT,
            f"it did not connect to the passive port {self.port}; {self._settings.arrival_advice}",
        )

    def _accept_waiting(self) -> None:
        for _ in range(MAX_ACCEPTS_A_TURN):
            if self._is_released.is_set():
                return
            try:
                connection, peer = self._listener.accept()
            except BlockingIOError, ConnectionError:
                return
            except OSError as error:  # such as too many open files, which would otherwise make the event loop spin
                _record(self._settings, self._client, EXHAUSTED, f"port {self.port} cannot accept: {error.strerror}")
                self._release()
                return
            connection.setblocking(False)
            if self._settings.is_proxy(parse_host(peer[0])):
                self._await_header(connection, peer[0])
            else:
                self._admit(connection, peer[0])

    def _await_header(self, connection: socket.socket, proxy: str) -> None:
        if len(self._headers) >= MAX_AWAITED_HEADERS:
            self._drop(next(iter(self._headers)), "a load balancer has opened too many connections without a header")
        timer = self._loop.call_later(
            PROXY_LIMIT_S, self._drop, connection, f"the load balancer {proxy} sent no PROXY header"
        )
        self._headers[connection] = HeaderReader(), timer
        self._loop.add_reader(connection.fileno(), self._read_header, connection, proxy)

    def _read_header(self, connection: socket.socket, proxy: str) -> None:
        reader, _ = self._headers[connection]
        try:
            if not (seen := connection.recv(MAX_BYTES, socket.MSG_PEEK)):
                raise FrameError("the connection ended")
            connection.recv(reader.feed(seen))  # only the bytes that belong to the header
        except BlockingIOError:
            return
        except (FrameError, OSError) as error:
            self._drop(connection, f"the load balancer {proxy} sent no valid PROXY header ({error})")
            return
        if reader.header is not None:
            self._stop_reading(connection)
            self._admit(connection, reader.header.client[0] if reader.header.client else proxy)

    def _drop(self, connection: socket.socket, why: str) -> None:
        self._stop_reading(connection)
        connection.close()
        self.outcome = BAD_HEADER
        _record(self._settings, self._client, BAD_HEADER, f"{why}; it must send one on the passive ports too")

    def _stop_reading(self, connection: socket.socket) -> None:
        self._headers.pop(connection)[1].cancel()
        self._loop.remove_reader(connection.fileno())

    def _admit(self, connection: socket.socket, host: str) -> None:
        if self.admits(host):
            self.take(connection)
        else:
            connection.close()

    def _release(self) -> None:
        if self._is_released.is_set():
            return
        self._is_released.set()
        self._expiry.cancel()
        self._loop.remove_reader(self._listener.fileno())
        self._listener.close()
        self.on_release()
        for connection in list(self._headers):
            self._stop_reading(connection)
            connection.close()


async def listen(settings: FtpSettings, client: AcceptedClient, *, needs_address: bool) -> PassivePort:
    """Opens a passive port. PASV `needs_address`, and EPSV does not. Raises DataPortError."""
    advertised = await pasv_address(settings, client) if needs_address else ""
    return listen_within(settings.passive_ports, settings, client, advertised)


async def pasv_address(settings: FtpSettings, client: AcceptedClient) -> str:
    """Returns the IPv4 address for the reply to this client's PASV. Raises DataPortError."""
    return await _ipv4_of(settings.advertised_host(client))


def listen_within(
    allowed: range | tuple[int, ...], settings: FtpSettings, client: AcceptedClient, advertised: str
) -> PassivePort:
    """Opens one of these passive ports. Raises NoFreePort."""
    ports = share_of(allowed, parse_host(client.address))
    why = "all ports are in use that one client may have"
    first = secrets.randbelow(len(ports) or 1)
    for offset in range(len(ports)):
        port = ports[(first + offset) % len(ports)]
        try:
            return PassivePort(_listening(settings, port), settings, client, advertised)
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                why = str(error.strerror)
                break
    _record(
        settings,
        client,
        EXHAUSTED,
        f"no port of ftp_passive_ports {port_range_text(settings.passive_ports)} is available ({why})",
    )
    raise NoFreePort("No passive port is free; try again.")


@lru_cache(64)
def share_of(ports: range | tuple[int, ...], address: Address | None) -> tuple[int, ...]:
    """Returns the ports that a client may get. They are the same in every worker, and for a whole IPv6 /64."""
    seed = address.packed[:8] if address is not None else b""
    return tuple(random.Random(seed).sample(ports, min((len(ports) + 1) // 2, MAX_PORTS_OF_CLIENT)))


def _new_socket(settings: FtpSettings, family: socket.AddressFamily) -> socket.socket:
    """Raises OSError rather than take a descriptor that the store needs: a failed sync would end the worker."""
    created = socket.socket(family)
    if settings.is_reserved(created.fileno()):
        created.close()
        raise OSError(errno.EMFILE, "this process is running out of file descriptors")
    return created


def _listening(settings: FtpSettings, port: int) -> socket.socket:
    host = settings.listen
    listener = _new_socket(settings, socket.AF_INET6 if ":" in host else socket.AF_INET)
    try:
        if listener.family == socket.AF_INET6:
            listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # earlier transfers may still use the port
        listener.bind((host, port))
        listener.listen(BACKLOG)
        listener.setblocking(False)
    except OSError:
        listener.close()
        raise
    return listener


async def _ipv4_of(host: str) -> str:
    """Returns the address for the reply to PASV. A name that no longer resolves keeps its last address."""
    if (literal := parse_host(host)) is not None:
        if literal.version == 6:
            raise DataPortError("PASV does not work with IPv6; use EPSV.")
        return str(literal)
    address, until = _resolved.get(host, ("", 0.0))
    if time.monotonic() >= until:
        if address:  # other sessions need not wait for this lookup
            _resolved[host] = address, time.monotonic() + RESOLVED_FOR_S
        try:
            async with asyncio.timeout(RESOLVE_LIMIT_S):
                found = await asyncio.get_running_loop().getaddrinfo(
                    host, None, family=socket.AF_INET, type=socket.SOCK_STREAM
                )
            address = str(found[0][4][0])
        except OSError:
            _unresolved.say("ftp_advertise: %s has no IPv4 address; check the name and this host's DNS settings", host)
        _resolved[host] = address, time.monotonic() + (RESOLVED_FOR_S if address else RESOLVE_LIMIT_S)
    if not address:
        raise DataPortError("The address for PASV is not known; use EPSV.")
    return address


def check_active(settings: FtpSettings, client: AcceptedClient, host: str, port: int) -> None:
    """Raises ActiveRefused unless the node may connect to this address for the client."""
    if not settings.allows_active:
        raise ActiveRefused("Active mode is off; use passive mode.")
    if why := _objection(settings, client, parse_host(host), port):
        _record(settings, client, BOUNCE, f"refused active mode to {parse_host(host)}, port {port}: {why}")
        raise ActiveRefused(f"Active mode is refused: {why}; use passive mode.")


def _objection(settings: FtpSettings, client: AcceptedClient, target: Address | None, port: int) -> str:
    if target is None or target != parse_host(client.address):
        return "that is not the address of the control connection"
    if not LOWEST_PORT <= port <= 65535:
        return "that is a privileged port"
    if settings.is_proxy(target):
        return "that is the address of a load balancer"
    if port in settings.own_ports:  # at any address, because the other members usually have the same ports
        return "the cluster uses that port"
    if target.is_loopback or target.is_link_local or _is_local(target):
        # The client may be anyone behind a proxy on this host, and must not reach the services that trust this host.
        if client.is_proxied or port < FIRST_EPHEMERAL_PORT or port in settings.passive_ports:
            return "that could be a service of this host"
    return ""


def _is_local(address: Address) -> bool:
    """Whether the address is this host's own. Connecting a UDP socket only looks up the route, and sends nothing."""
    try:
        with socket.socket(_family_of(address), socket.SOCK_DGRAM) as probe:
            probe.connect((str(address), LOWEST_PORT))
            return parse_host(probe.getsockname()[0]) == address
    except OSError:
        return False


async def connect(settings: FtpSettings, client: AcceptedClient, host: str, port: int) -> socket.socket:
    """Returns a non-blocking connection to the client, for active mode. Raises DataPortError."""
    check_active(settings, client, host, port)
    target = parse_host(host)
    assert target is not None
    connection = None
    try:
        connection = _new_socket(settings, _family_of(target))
        connection.setblocking(False)
        if client.server_host and not client.is_proxied:  # clients expect the address that they have dialed
            connection.bind((client.server_host, 0))
        async with asyncio.timeout(CONNECT_LIMIT_S):
            await asyncio.get_running_loop().sock_connect(connection, (str(target), port))
        connected = connection
        connection = None
        return connected
    except OSError as error:
        raise DataPortError(f"Cannot connect to port {port}: {error.strerror or 'timed out'}.") from None
    finally:
        if connection is not None:
            connection.close()


def _family_of(address: Address) -> socket.AddressFamily:
    return socket.AF_INET6 if isinstance(address, ipaddress.IPv6Address) else socket.AF_INET


def _record(settings: FtpSettings, client: AcceptedClient, problem: str, text: str) -> None:
    settings.count(problem)
    _logs[problem].say("FTP client %s: %s", client.address, text, extra=fields(address=client.address, reason=problem))
