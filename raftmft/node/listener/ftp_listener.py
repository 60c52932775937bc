"""Accepts FTP control connections. It takes the steps of tls_listener.py, with these differences:

- The worker that relays a connection also makes its data connections (protocols/ftp/entry.py).
- If no member can serve it, the reply is 421, so that the client or its load balancer tries another node.
- Its counters and limits are separate from those of the other ports.
- With implicit TLS, a refused client gets a TLS alert, because only a worker could send it a reply.
"""

from __future__ import annotations

import secrets
import socket
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress

from raftmft.core.identity.credentials.bans import parse_host
from raftmft.core.protocols import FTPS
from raftmft.errors import Overloaded
from raftmft.node.listener.client_listener import Greeted, send_greeting
from raftmft.node.listener.ftp_routing import FtpRouting
from raftmft.node.listener.origins import Origins, gateway_of
from raftmft.node.listener.policy import ListenerPolicy
from raftmft.node.listener.relays import Relays
from raftmft.node.listener.tls_listener import TlsListener
from raftmft.node.workers.workers import Worker, Workers
from raftmft.wire.preface import NONCE_SIZE, FtpPreface, Preface
from raftmft.wire.refusal import NO_QUORUM, TLS_ALERT, ftp_refusal
from raftmft.wire.worker.handover import NewFtpLink


class FtpListener(TlsListener):
    """Serves one FTP port, and relayed sessions of either kind."""

    PROTOCOL = FTPS

    def __init__(
        self,
        me: str,
        workers: Workers,
        rules: ListenerPolicy,
        routing: FtpRouting,
        relays: Relays,
        origins: Origins,
        *,
        is_implicit: bool,
    ) -> None:
        super().__init__(me, workers, rules, routing.choose, self._relay_session, lambda: not routing.unavailable())
        self._routing = routing
        self._relays = relays
        self._is_implicit = is_implicit
        self.origins = origins
        self._prefaces: dict[socket.socket, FtpPreface] = {}
        self._early_links: dict[bytes, socket.socket | None] = {}
        """The first data link of each relayed session that waits for its handshake."""

    async def take_relayed(self, connection: socket.socket, preface: Preface) -> None:
        """Takes ownership of a control connection or a data link from another member."""
        ftp = preface.ftp
        assert ftp is not None
        with connection:
            if ftp.worker is not None and ftp.session in self._early_links:
                if (earlier := self._early_links[ftp.session]) is not None:
                    earlier.close()
                self._early_links[ftp.session] = socket.socket(fileno=connection.detach())
            elif ftp.worker is not None:  # also while this node drains or stops, because the session continues
                if (worker := self._workers.live.get(ftp.worker)) is not None:
                    with suppress(OSError):  # the other member dials again
                        await worker.pass_file(NewFtpLink(ftp.session), connection.fileno())
            elif preface.audience == self._routing.audience:
                self._prefaces[connection] = ftp
                try:
                    await self.arrived(
                        connection, (preface.address, preface.port), preface.limit_ms / 1000, preface.source
                    )
                finally:
                    del self._prefaces[connection]

    async def _relay_session(
        self, connection: socket.socket, client: str, target: str, left_s: Callable[[], float]
    ) -> None:
        ftp = FtpPreface(secrets.token_bytes(NONCE_SIZE), self._is_implicit, connection in self._headers)
        await self._relays.relay(
            connection, client, target, left_s, FTPS, self._routing.audience, ftp, self._dialed_host(connection)
        )

    def _dialed_host(self, connection: socket.socket) -> str:
        header = self._headers.get(connection)
        return (header and header.server_host) or str(parse_host(connection.getsockname()[0]))

    async def _target(self, tried: Collection[str], client: str) -> str | None:
        why = self._routing.unavailable()
        if why is None or why.is_brief or (self._routing.has_peers() and not self._routing.stays_here(client)):
            return await super()._target(tried, client)
        return None

    def _choose_for(self, client: str, tried: Collection[str]) -> str | None:
        return self._routing.choose(tried, False) if self._routing.stays_here(client) else self._choose(tried)

    def _refusal(self, text: str) -> bytes:
        return TLS_ALERT if self._is_implicit else ftp_refusal(text)

    def _half_open_of(self, worker: Worker) -> dict[int, tuple[str, float]]:
        return worker.ftp_half_open

    async def _hand_over(
        self, worker: Worker, connection: socket.socket, client: str, deadline: float, by: str
    ) -> None:
        ftp = self._prefaces.get(connection) or FtpPreface(b"", self._is_implicit, connection in self._headers)
        self.origins.note(client, by)
        await worker.hand_over_ftp(
            connection,
            client,
            deadline,
            is_implicit=ftp.is_implicit,
            is_proxied=ftp.is_proxied,
            server_host=self._dialed_host(connection),
            session=ftp.session,
            gateway=gateway_of(by),
        )

    @contextmanager
    def _greeted(self, worker: Worker, arrived: socket.socket, client: str, by: str) -> Iterator[Greeted]:
        async def hand_over(chosen: Worker, connection: socket.socket, deadline: float) -> None:
            self.origins.note(client, by)
            # If there is a session, the acknowledgment has named the worker.
            await (worker if ftp.session else chosen).hand_over_ftp(
                connection,
                client,
                deadline,
                is_implicit=ftp.is_implicit,
                is_proxied=ftp.is_proxied,
                server_host=server_host,
                session=ftp.session,
                is_acknowledged=True,
                gateway=gateway_of(by),
            )
            if (link := self._early_links.pop(ftp.session, None)) is not None:
                with link:
                    await worker.pass_file(NewFtpLink(ftp.session), link.fileno())

        ftp = self._prefaces.get(arrived) or FtpPreface(b"", self._is_implicit, arrived in self._headers)
        server_host = self._dialed_host(arrived)
        if ftp.session:
            self._early_links.setdefault(ftp.session)
            send_greeting(arrived, worker.ftp_acknowledgment)
        try:
            yield Greeted(hand_over, TLS_ALERT if ftp.is_implicit else ftp_refusal(Overloaded.TEXT))
        finally:
            if (unused := self._early_links.pop(ftp.session, None)) is not None:
                unused.close()

    async def _serve_without_member(self, connection: socket.socket, client: str, deadline: float) -> None:
        self.unserved += 1
        why = self._routing.unavailable()
        await self.refuse(connection, NO_QUORUM if why is None else why.reason)
