"""Accepts HTTPS connections. It takes the steps of tls_listener.py, with these differences:

- Its counters and limits are separate from those of the SFTP port, so that a flood here cannot prevent SSH logins.
- A refused client gets a TLS alert, because only a worker could send it an HTTP response.
- Without a quorum, a local worker gets the connection and answers its requests with status 503.
- An automatically banned address may connect, but has only a share of the handshakes (admission.py).
- A relayed connection is acknowledged (wire/preface.py).
- The connections of a trusted reverse proxy count toward the rates of its clients (node/services/https/clients.py).
"""

from __future__ import annotations

import socket
from collections.abc import Awaitable, Callable, Collection, Iterator
from contextlib import contextmanager

from raftmft.core.identity.credentials.bans import covers, parse_host
from raftmft.core.protocols import HTTPS
from raftmft.node.listener.client_listener import Greeted, send_greeting
from raftmft.node.listener.origins import gateway_of
from raftmft.node.listener.policy import ListenerPolicy
from raftmft.node.listener.throttle import HTTPS_RATE_FACTOR
from raftmft.node.listener.tls_listener import TlsListener
from raftmft.node.workers.workers import Worker, Workers
from raftmft.wire.preface import ACCEPTED
from raftmft.wire.refusal import TLS_ALERT


class HttpsListener(TlsListener):
    """Serves the HTTPS port.

    `is_last_resort` returns whether a local worker should get a connection for which no member was chosen.
    """

    PROTOCOL = HTTPS
    RATE_FACTOR = HTTPS_RATE_FACTOR

    def __init__(
        self,
        me: str,
        workers: Workers,
        rules: ListenerPolicy,
        choose: Callable[[Collection[str], bool], str | None],
        relay: Callable[[socket.socket, str, str, Callable[[], float]], Awaitable[None]],
        can_serve: Callable[[], bool],
        is_last_resort: Callable[[], bool],
    ) -> None:
        super().__init__(me, workers, rules, choose, relay, can_serve)
        self._is_last_resort = is_last_resort

    async def _apply_rate_limit(self, connection: socket.socket, client: str) -> bool:
        host = parse_host(client)
        is_proxy = any(covers(network, host) for network in self._rules.reverse_proxies())
        return is_proxy or await super()._apply_rate_limit(connection, client)

    def _refusal(self, text: str) -> bytes:
        return TLS_ALERT

    def _half_open_of(self, worker: Worker) -> dict[int, tuple[str, float]]:
        return worker.https_half_open

    async def _hand_over(
        self, worker: Worker, connection: socket.socket, client: str, deadline: float, by: str
    ) -> None:
        if by:
            try:
                connection.send(ACCEPTED, socket.MSG_DONTWAIT)
            except OSError:  # The relaying member has given up.
                return
        await worker.hand_over(connection, client, deadline, HTTPS, gateway=gateway_of(by))

    @contextmanager
    def _greeted(self, worker: Worker, arrived: socket.socket, client: str, by: str) -> Iterator[Greeted]:
        if by:
            send_greeting(arrived, ACCEPTED)
        yield Greeted(
            lambda chosen, connection, deadline: chosen.hand_over(
                connection, client, deadline, HTTPS, gateway=gateway_of(by)
            ),
            TLS_ALERT,
        )

    async def _serve_without_member(self, connection: socket.socket, client: str, deadline: float) -> None:
        if self._is_last_resort():
            await self._serve_locally(connection, client, deadline)
        else:
            self.unserved += 1
            await self.refuse(connection)
