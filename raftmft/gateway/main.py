"""Runs a gateway: opens and closes its ports, reports to the members, and stops."""

from __future__ import annotations

import asyncio
import logging
import os
import resource
import signal
import socket
from contextlib import suppress
from functools import partial
from typing import Any

import uvloop

from raftmft import __version__
from raftmft.core.protocols import FTPS, HTTPS, SFTP
from raftmft.gateway.admission import Admission
from raftmft.gateway.clients import Clients, Service
from raftmft.gateway.dead_connections import KEEPALIVE, DeadConnections
from raftmft.gateway.identity import Identity
from raftmft.gateway.member_port import DEFER_ACCEPT_S, MemberPort
from raftmft.gateway.members import Members
from raftmft.gateway.pool import Pool
from raftmft.gateway.settings import GatewaySettings, option_of
from raftmft.gateway.sockets import Address, Port
from raftmft.node.host.systemd import notify_now
from raftmft.text.display import counted
from raftmft.wire.gateway import HEARTBEAT_S, MAX_ADDRESSES, Report

log = logging.getLogger(__name__)

SERVICES = {
    "sftp_port": Service(SFTP),
    "https_port": Service(HTTPS),
    "ftp_port": Service(FTPS),
    "ftp_implicit_port": Service(FTPS, is_implicit=True),
}
CLOSE_AFTER_S = 5.0
"""A port closes when no member has served its protocol for this long, so that clients and keepalived fail over."""
ADVISE_AFTER_S = 30.0
DESCRIPTORS_PER_CONNECTION = 2


class Gateway:
    """One gateway. The constructor binds all ports, and raises ConfigError."""

    def __init__(self, settings: GatewaySettings, identity: Identity, *, close_after_s: float = CLOSE_AFTER_S) -> None:
        self._settings = settings
        self._identity = identity
        self.close_after_s = close_after_s
        self._loop = asyncio.get_running_loop()
        self.stopping = asyncio.Event()
        self.stopping_now = asyncio.Event()
        self._members = Members(identity.secret, identity.clusters, self._update)
        self._admission = Admission(settings.max_connections)
        self._ports = {
            name: Port(option_of(name), settings.listen, port, partial(self._serve, SERVICES[name]))
            for name, port in settings.client_ports.items()
        }
        self._listen: str = next(iter(self._ports.values())).socket.getsockname()[0]
        self._clients = Clients(settings, self._listen, self._members, self._admission)
        self._pool = Pool(identity, self._listen, self._clients.passive, self._members.tickets, self._clients.forward)
        self._has_ftps = bool(settings.ftp_port or settings.ftp_implicit_port)
        self._member_port = Port(
            "--member-port",
            settings.member_listen or settings.listen,
            settings.member_port,
            MemberPort(self._members, identity.context, self._pool).serve,
        )
        for option, value in (*KEEPALIVE, (socket.TCP_DEFER_ACCEPT, DEFER_ACCEPT_S)):
            self._member_port.socket.setsockopt(socket.IPPROTO_TCP, option, value)
        self._offered_s = dict.fromkeys(self._ports, self._loop.time())
        self._advised: set[str] = set()

    async def run(self) -> None:
        """Serves until `stopping` is set and the clients have finished, or their time is up. It resets the rest."""
        self._member_port.open()
        log.info(
            "gateway %s %s is waiting for members on port %d",
            self._identity.name,
            __version__,
            self._settings.member_port,
        )
        _notify("READY=1")
        async with asyncio.TaskGroup() as group:
            reporting = group.create_task(self._report())
            await self.stopping.wait()
            await self._drain()
            reporting.cancel()

    async def _serve(self, service: Service, connection: socket.socket, peer: Address) -> None:
        await self._clients.serve(service, connection, peer)

    async def _report(self) -> None:
        ports = {SERVICES[name].label: port.number for name, port in self._ports.items()}
        dead_connections = DeadConnections()
        while True:
            self._update()
            members = [link.member for link in self._members.connected() if link.member is not None]
            dead_connections.reset(members)
            names = sorted(member.name for member in members)
            addresses = sorted(dead_connections.known) if self._listen in ("0.0.0.0", "::") else [self._listen]
            self._members.send_report(
                Report(
                    __version__,
                    tuple(names),
                    self._admission.connections,
                    self._clients.refused,
                    ports,
                    listen=self._listen,
                    addresses=tuple(addresses[:MAX_ADDRESSES]),
                    passive_ports=self._settings.ftp_passive_ports if self._has_ftps else "",
                    advertise=self._settings.ftp_advertise,
                    peers=self._pool.reachable(),
                    unopened_ports=self._pool.unopened,
                    outcomes=self._clients.passive.outcomes(),
                    private_address=self._clients.passive.private_address(),
                )
            )
            _notify("WATCHDOG=1")
            await asyncio.sleep(HEARTBEAT_S)

    def _update(self) -> None:
        self._admission.set_rules(self._members.rules)
        if self._has_ftps:
            self._pool.update(self._members.rules.peers)
        links = self._members.connected()
        now_s = self._loop.time()
        for name, port in self._ports.items():
            protocol = SERVICES[name].protocol
            unserved_s = now_s - self._offered_s[name]
            if any(protocol in link.offer.ranks for link in links):
                self._offered_s[name] = now_s
                self._advised.discard(name)
                if not port.is_open and not self.stopping.is_set():
                    port.open()
                    if port.is_open:
                        log.info("serving %s on port %d", protocol.upper(), port.number)
            elif name not in self._advised and unserved_s > (self.close_after_s if port.is_open else ADVISE_AFTER_S):
                self._advised.add(name)
                port.close()
                log.warning("port %d is closed, because %s", port.number, self._why_unserved(name))

    def _why_unserved(self, name: str) -> str:
        if not (links := self._members.connected()):
            return f"no member has connected to port {self._settings.member_port}; see raftmft gateway list"
        if any(link.offer.ranks for link in links):
            return f"no member serves {SERVICES[name].protocol.upper()}; set {name} in the members' raftmft.toml"
        return "no member can serve clients; see raftmft status"

    async def _drain(self) -> None:
        for port in self._ports.values():
            port.close()
        self._pool.stop_forwarding()
        tasks = [*self._pool.tasks, *(task for port in self._ports.values() for task in port.tasks)]
        log.info("stopping: waiting up to %d s for %s", self._settings.drain_timeout, counted(len(tasks), "connection"))
        _notify("STOPPING=1")
        finished: asyncio.Future[Any] = asyncio.gather(*tasks, return_exceptions=True)
        impatient = asyncio.ensure_future(self.stopping_now.wait())
        await asyncio.wait(
            [finished, impatient], timeout=self._settings.drain_timeout, return_when=asyncio.FIRST_COMPLETED
        )
        impatient.cancel()
        for task in tasks:
            task.cancel()
        await finished


def run(settings: GatewaySettings, identity: Identity) -> None:
    """Runs a gateway until SIGTERM or SIGINT. Raises ConfigError."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    with suppress(ValueError, OSError):
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[0] // DESCRIPTORS_PER_CONNECTION
    if 0 <= most < settings.max_connections:
        log.warning("the limit on open files allows only about %d connections; raise ulimit -n", most)

    async def serve() -> None:
        gateway = Gateway(settings, identity)
        for number in (signal.SIGTERM, signal.SIGINT):
            asyncio.get_running_loop().add_signal_handler(
                number, lambda: (gateway.stopping_now if gateway.stopping.is_set() else gateway.stopping).set()
            )
        await gateway.run()

    uvloop.run(serve())


def _notify(state: str) -> None:
    if os.environ.get("NOTIFY_SOCKET"):
        with suppress(OSError):
            notify_now(state)
