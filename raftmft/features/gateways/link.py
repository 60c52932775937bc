"""This member's control link to one gateway, and the client links that the gateway asks for (gateway/DESIGN.md).

A gateway is trusted with the addresses of clients, and with nothing else. It cannot make a member dial any address but
its own, and the number of its unanswered requests is bounded.
"""

from __future__ import annotations

import logging
import math
import socket
from collections import deque
from contextlib import closing, suppress
from dataclasses import replace

import trio

from raftmft.cluster.certificates import SealBroken
from raftmft.cluster.gateway_tls import member_context
from raftmft.cluster.limited_log import TrioLimitedLog
from raftmft.cluster.relay import connect
from raftmft.cluster.tls import PeerTlsStream
from raftmft.core.gateways.commands import GatewayEnroll
from raftmft.core.gateways.registry import SEALED_AS, Gateway, token_hash
from raftmft.core.identity.credentials.bans import parse_host
from raftmft.core.options import FTP_ACTIVE_KEY, KEEPALIVE_KEY, ON
from raftmft.core.protocols import FTPS
from raftmft.errors import RaftmftError
from raftmft.features.base import Node
from raftmft.features.gateways.reports import sanitized
from raftmft.immutable import immutable
from raftmft.logs.lines import fields
from raftmft.node.host.clock import now_ms
from raftmft.node.listener.origins import gateway_origin
from raftmft.node.listener.policy import ReplicatedPolicy
from raftmft.text.display import clipped, one_line
from raftmft.wakeups import beat
from raftmft.wire import gateway as wire
from raftmft.wire.frames import FrameError
from raftmft.wire.gateway import Decline, Goodbye, Hello, Lost, Message, Offer, Open, Peer, Report, Rules, Welcome
from raftmft.wire.preface import FtpPreface, Preface

log = logging.getLogger(__name__)

FIRST_PAUSE_S = 0.1
LONGEST_PAUSE_S = 2.0
GOODBYE_LIMIT_S = 1.0
PROBE_AFTER_S = 10
"""A gateway's host that has restarted within LOST_S resets its old client links only when it receives something."""
MAX_LOST = 65_536
"""The most clients whose sessions wait to be ended."""
MAX_ERROR_CHARS = 300
RECEIVE_BYTES = 16 << 10
_FAILURES = (OSError, FrameError, RaftmftError, trio.BrokenResourceError, trio.ClosedResourceError, trio.TooSlowError)


@immutable
class GatewayLinkState:
    """The state of a link. `since_ms` is when `is_connected` last changed."""

    is_connected: bool
    error: str
    since_ms: int
    report: Report | None


class Channel:
    """The messages of one TLS connection. Its methods raise one of _FAILURES."""

    def __init__(self, stream: PeerTlsStream) -> None:
        self._stream = stream
        self._reader = wire.MessageReader()
        self._sending = trio.Lock()
        self._buffer = memoryview(bytearray(RECEIVE_BYTES))
        self._received: deque[Message] = deque()

    async def send(self, message: Message) -> None:
        """Sends a message. Cancellation may break the connection."""
        with trio.fail_after(wire.SILENCE_S):
            async with self._sending:
                await self._stream.send_all(wire.encode(message))

    async def receive(self) -> Message:
        """Returns the next message, unless the gateway is silent for too long or refuses this member."""
        await trio.lowlevel.checkpoint()
        with trio.fail_after(wire.SILENCE_S):
            while not self._received:
                if not (count := await self._stream.receive_into(self._buffer)):
                    raise ConnectionError("it closed the connection")
                self._received.extend(self._reader.feed(self._buffer[:count]))
        if isinstance(message := self._received.popleft(), Goodbye):
            raise ConnectionError(message.reason)
        return message


class GatewayLink:
    """Dials one gateway again and again, until `revoke` is called."""

    def __init__(self, node: Node, gateway: Gateway) -> None:
        self._node = node
        self.gateway = gateway
        self._origin = gateway_origin(gateway.name)
        self._policy = ReplicatedPolicy(node.state)
        self.state = GatewayLinkState(False, "", now_ms(), None)
        self._attempt = trio.CancelScope()
        self._revoked = trio.Event()
        self._channel: Channel | None = None
        self._reason = ""
        self._lost_at_s = math.inf
        self._lost: set[str] = set()
        self._opening = self._handled = 0
        self._failures = TrioLimitedLog(log)

    def update(self, gateway: Gateway) -> None:
        """Follows a change of the gateway's address or certificate."""
        if gateway.address != self.gateway.address:
            self._attempt.cancel()
        self.gateway = gateway

    def revoke(self, reason: str) -> None:
        """Ends the link and the gateway's connections. The gateway logs `reason`."""
        self._reason = reason
        self._revoked.set()

    async def run(self) -> None:
        """Returns after a revocation."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._keep_connected)
            nursery.start_soon(self._end_lost_sessions)
            await self._revoked.wait()
            if self._channel is not None:
                with trio.move_on_after(GOODBYE_LIMIT_S), suppress(*_FAILURES):
                    await self._channel.send(Goodbye(self._reason))
            nursery.cancel_scope.cancel()
        self._node.ports.sftp.origins.gateway_reports.pop(self._origin, None)
        await self._node.ports.cut_gateway(self.gateway.name, "its gateway was revoked")

    async def _keep_connected(self) -> None:
        pause_s = FIRST_PAUSE_S
        while True:
            error = "its address has changed"
            try:
                with trio.CancelScope() as self._attempt:
                    await self._connect()
            except* _FAILURES as group:
                error = _description(group)
            if self.state.is_connected:
                pause_s = FIRST_PAUSE_S
                self._lost_at_s = trio.current_time() + wire.LOST_S
                self.state = GatewayLinkState(False, "", now_ms(), None)
            if error != self.state.error:
                log.warning(
                    "no link to the gateway %s at %s: %s",
                    self.gateway.name,
                    self.gateway.address,
                    error,
                    extra=fields(address=self.gateway.address),
                )
                self.state = replace(self.state, error=error)
            await trio.sleep(pause_s)
            pause_s = min(2 * pause_s, LONGEST_PAUSE_S)

    async def _connect(self) -> None:
        node = self._node
        gateway = self.gateway
        context = member_context(gateway.member_certificate, node.vault.open(SEALED_AS, gateway.sealed_member_key))
        with await connect(gateway.host, gateway.port) as sock:
            address = sock.getpeername()[:2]
            with closing(PeerTlsStream(sock, context, server_side=False)) as stream:
                await stream.handshake(wire.SILENCE_S)
                channel = Channel(stream)
                await self._authenticate(channel, stream.peer_certificate())
                await channel.send(Welcome(node.state.machine.settings.cluster_id, node.me, node.settings.name))
                self._channel = channel
                self._handled = 0
                try:
                    async with trio.open_nursery() as nursery:
                        nursery.start_soon(self._send_offers, channel)
                        await self._serve(channel, address, nursery)
                finally:
                    self._channel = None
                    node.ports.sftp.origins.gateways_heard_s.pop(self._origin, None)

    async def _authenticate(self, channel: Channel, certificate: bytes) -> None:
        """Returns only if the peer has the pinned certificate, or has just had it pinned with its token."""
        gateway = self.gateway
        again = f"create a new token with raftmft gateway token {gateway.name}"
        try:
            hello = await channel.receive()
        except ConnectionError, trio.BrokenResourceError:
            raise ConnectionError(
                f"it refuses the members' key, so it was started with another token; {again}"
            ) from None
        if certificate == gateway.certificate:
            return
        if gateway.certificate:
            refusal = f"its token was already used by another host or data directory; {again}"
        elif not isinstance(hello, Hello) or token_hash(hello.secret) != gateway.token_hash:
            refusal = f"its token is wrong; {again}"
        elif now_ms() >= gateway.token_expires_ms:
            refusal = f"its token has expired; {again}"
        else:
            await self._node.epoch.value(GatewayEnroll(gateway.name, gateway.token_hash, certificate))
            return
        await channel.send(Goodbye(refusal))
        raise ConnectionError(refusal)

    async def _send_offers(self, channel: Channel) -> None:
        sent = None
        while True:
            if sent != (rules := self._rules()):
                await channel.send(sent := rules)
            await channel.send(self._offer())
            await beat(wire.HEARTBEAT_S)

    def _rules(self) -> Rules:
        policy = self._policy
        options = self._node.state.machine.options
        gateways = self._node.state.machine.gateways.all() if self.gateway.pool else ()
        peers = tuple(
            Peer(one.name, one.host, one.port, one.certificate)
            for one in gateways
            if one.pool == self.gateway.pool and one.name != self.gateway.name
        )
        return Rules(
            policy.rate_per_address(),
            policy.limit_s(),
            tuple(map(str, policy.trusted())),
            tuple(map(str, policy.reverse_proxies())),
            options.get(FTP_ACTIVE_KEY) == ON,
            options.get(KEEPALIVE_KEY),
            peers,
        )

    def _offer(self) -> Offer:
        if (standing := self._node.view.standing()) is None:
            return Offer(handled=self._handled)
        ranks = {protocol: standing.rank + penalty for protocol, penalty in self._node.ports.served().items()}
        return Offer(ranks, standing.score, standing.step, self._handled)

    async def _serve(self, channel: Channel, address: tuple[str, int], nursery: trio.Nursery) -> None:
        while True:
            message = await channel.receive()
            self._node.ports.sftp.origins.gateways_heard_s[self._origin] = trio.current_time()
            if not self.state.is_connected:
                log.info(
                    "connected to the gateway %s at %s",
                    self.gateway.name,
                    self.gateway.address,
                    extra=fields(address=self.gateway.address),
                )
                self.state = GatewayLinkState(True, "", now_ms(), None)
                self._lost_at_s = math.inf
            if isinstance(message, Report):
                report = self._node.ports.sftp.origins.gateway_reports[self._origin] = sanitized(message)
                self.state = replace(self.state, report=report)
            elif isinstance(message, Lost):
                self._lost.update(message.addresses[: MAX_LOST - len(self._lost)])
            elif isinstance(message, Open):
                if (decline := self._objection(message)) is None:
                    self._opening += 1
                    nursery.start_soon(self._open, channel, address, message)
                else:
                    self._handled += message.worker is None
                    await channel.send(decline)

    def _objection(self, request: Open) -> Decline | None:
        host = parse_host(request.host)
        if host is None or self._opening >= request.max_opening:
            return Decline(request.ticket)
        if request.worker is not None:  # a data link, whose session continues while this member drains or stops
            return None
        if self._policy.is_blocked(host, request.protocol):
            return Decline(request.ticket, is_banned=True)
        return None if request.protocol in self._offer().ranks else Decline(request.ticket)

    async def _open(self, channel: Channel, address: tuple[str, int], request: Open) -> None:
        try:
            with await connect(*address) as link:
                link.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, PROBE_AFTER_S)
                link.sendall(wire.MAGIC + request.ticket)  # a new connection has buffer space for it
                await self._hand_over(link, request)
        except OSError as error:
            self._failures.say("cannot open a client link to the gateway %s: %s", self.gateway.name, error)
            await channel.send(Decline(request.ticket))
        finally:
            self._opening -= 1
            self._handled += request.worker is None

    async def _hand_over(self, link: socket.socket, request: Open) -> None:
        ftp = FtpPreface(request.session, request.is_implicit, request.is_proxied, request.worker)
        await self._node.ports.arrived_from_gateway(
            link,
            Preface(
                str(parse_host(request.host)),
                request.port,
                self._origin,
                self._node.me,
                0,
                request.ticket,
                max(0, request.limit_ms),
                request.protocol,
                ftp=ftp if request.protocol == FTPS else None,
            ),
        )

    async def _end_lost_sessions(self) -> None:
        """Has a task of its own, because ending a session can take longer than the link may be silent."""
        while True:
            await beat(wire.HEARTBEAT_S)
            if trio.current_time() > self._lost_at_s:  # after a power failure, TCP would take minutes to notice
                self._lost_at_s = math.inf
                await self._node.ports.cut_gateway(self.gateway.name, "its gateway is lost")
            if lost := self._lost:
                self._lost = set()
                await self._end_sessions("connection lost", lost)

    async def _end_sessions(self, reason: str, clients: set[str]) -> None:
        for session in self._node.ports.sftp.origins.sessions_by_origin(clients).get(self._origin, ()):
            await self._node.workers.kill_session(session, reason)


def _description(error: BaseException) -> str:
    """Returns one line for the status. Its text may come from the gateway."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    if isinstance(error, trio.TooSlowError):
        return f"it did not answer in {wire.SILENCE_S:g} s"
    if isinstance(error, OSError) and error.__cause__ is not None:  # trio's "all attempts to connect failed"
        return _description(error.__cause__)
    if isinstance(error, SealBroken):
        return "the members' key was lost in a restore without a key export; run raftmft gateway token NAME"
    if isinstance(error, ConnectionRefusedError):
        return "the connection was refused; check that raftmft gateway run is running there"
    return clipped(one_line(str(getattr(error, "strerror", None) or error)), MAX_ERROR_CHARS)
