"""Accepts FTP control connections. It takes the steps of client_listener.py, with these differences:

- A connection is never relayed, because its data connections must reach the same worker. A node that cannot serve it
  answers 421, so that the client or its load balancer tries another node.
- Its counters and limits are separate from those of the other ports.
- With implicit TLS, a refused client gets a TLS alert, because only a worker could send it a reply.
"""

from __future__ import annotations

import socket
from collections.abc import Callable, Collection
from typing import NamedTuple

from raftmft.core.identity.credentials.bans import parse_host
from raftmft.core.protocols import FTPS
from raftmft.node.listener import client_listener
from raftmft.node.listener.client_listener import ClientListener
from raftmft.node.listener.https_listener import TLS_ALERT
from raftmft.node.listener.policy import ListenerPolicy
from raftmft.node.workers.workers import Worker, Workers
from raftmft.store import descriptors
from raftmft.wire.refusal import NO_QUORUM


class Unavailable(NamedTuple):
    """Why this node serves no FTP. If `is_brief`, as during an election, a connection waits a little for its end."""

    reason: str
    is_brief: bool = False


class FtpListener(ClientListener):
    """Serves one FTP port. `unavailable` returns None while this node can serve sessions."""

    PROTOCOL = FTPS

    def __init__(self, me: str, workers: Workers, rules: ListenerPolicy,
                 unavailable: Callable[[], Unavailable | None], *, is_implicit: bool) -> None:
        super().__init__(me, workers, rules, lambda _: None if unavailable() else me, _never_relay)
        self._unavailable, self._is_implicit = unavailable, is_implicit
        self.unserved = 0
        """The number of connections that were refused because this node could not serve them."""

    @property
    def half_open(self) -> int:
        """The number of FTP connections that have not logged in, in this listener and in this node's workers."""
        return self._deciding + sum(worker.ftp_waiting for worker in self._workers.live.values())

    async def _target(self, tried: Collection[str]) -> str | None:
        why = self._unavailable()
        return None if why is not None and not why.is_brief else await super()._target(tried)

    def _max_connections(self) -> int:
        return descriptors.share(client_listener.MAX_CONNECTIONS)

    def _refusal(self, text: str) -> bytes:
        return TLS_ALERT if self._is_implicit else f"421 Service not available: {text}.\r\n".encode()

    def _half_open_of(self, worker: Worker) -> dict[int, tuple[str, float]]:
        return worker.ftp_half_open

    async def _hand_over(self, worker: Worker, connection: socket.socket, client: str, deadline: float,
                         by: str) -> None:
        header = self._headers.get(connection)
        server_host = (header and header.server_host) or str(parse_host(connection.getsockname()[0]))
        await worker.hand_over_ftp(connection, client, deadline, is_implicit=self._is_implicit,
                                   server_host=server_host, is_proxied=header is not None)

    async def _serve_without_member(self, connection: socket.socket, client: str, deadline: float) -> None:
        self.unserved += 1
        why = self._unavailable()
        await self.refuse(connection, NO_QUORUM if why is None else why.reason)


async def _never_relay(*_: object) -> None:
    raise AssertionError("only this member is ever chosen")
