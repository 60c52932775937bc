"""Accepts HTTPS connections. It takes the steps of client_listener.py, with these differences:

- Its counters and limits are separate from those of the SFTP port, so that a flood here cannot prevent SSH logins.
- A refused client gets a TLS alert, because only a worker could send it an HTTP response.
- Without a quorum, a local worker gets the connection and answers its requests with status 503.
- A relayed connection is acknowledged (wire/preface.py). It is reset once its member is dead, so that the client can
  resume through another one without waiting for TCP to time out.
"""

from __future__ import annotations

import socket
from collections.abc import Awaitable, Callable, Collection

import trio

from raftmft.cluster.relay import CONNECT_TIMEOUT_S, FIRST_WORD_S
from raftmft.core.protocols import HTTPS
from raftmft.node.listener import client_listener
from raftmft.node.listener.client_listener import ClientListener
from raftmft.node.listener.policy import ListenerPolicy
from raftmft.node.workers.workers import Worker, Workers
from raftmft.store import descriptors
from raftmft.wakeups import beat
from raftmft.wire.preface import ACCEPTED

CHECK_TARGETS_S = 1.0
TLS_ALERT = bytes([21, 3, 3, 0, 2, 2, 80])
"""A record with the fatal alert internal_error, which is the one for an overloaded server (RFC 8446, 6.2)."""


class HttpsListener(ClientListener):
    """Serves the HTTPS port.

    `choose(excluded, may_relay)` is like that of ClientListener, but returns no other member unless `may_relay` is set.
    `is_last_resort` returns whether a local worker should get a connection for which no member was chosen.
    """

    PROTOCOL = HTTPS
    RATE_FACTOR = 4
    """Browsers open several connections at once, and scripts open one for each request."""

    def __init__(self, me: str, workers: Workers, rules: ListenerPolicy,
                 choose: Callable[[Collection[str], bool], str | None],
                 relay: Callable[[socket.socket, str, str, Callable[[], float]], Awaitable[None]],
                 can_serve: Callable[[], bool], is_last_resort: Callable[[], bool]) -> None:
        super().__init__(me, workers, rules, lambda excluded: choose(excluded, self._may_relay()),
                         self._watched_relay, can_serve=can_serve)
        self._plain_relay, self._is_last_resort = relay, is_last_resort
        self._targets: dict[trio.CancelScope, tuple[str, float]] = {}
        self._has_relays = trio.Event()
        self.begun_relays = self.unserved = 0
        """Counters for metrics: attempts to relay, and connections for which there was no member."""

    @property
    def half_open(self) -> int:
        """The number of connections whose first request has not arrived, in this listener and this node's workers."""
        return self._deciding + sum(worker.https_waiting for worker in self._workers.live.values())

    async def watch_targets(self, is_dead: Callable[[str], bool]) -> None:
        """Resets the connections that are relayed to a dead member, until canceled. It is idle without relays."""
        while True:
            await self._has_relays.wait()
            await beat(CHECK_TARGETS_S)
            dead = set(filter(is_dead, {target for target, _ in self._targets.values()}))
            # A younger relay may still be waiting for its member, and will then try another one.
            established = trio.current_time() - CONNECT_TIMEOUT_S - FIRST_WORD_S
            for scope, (target, began) in self._targets.items():
                if target in dead and began < established:
                    scope.cancel()
            if not self._targets:
                self._has_relays = trio.Event()

    async def _watched_relay(self, connection: socket.socket, client: str, target: str,
                             left_s: Callable[[], float]) -> None:
        with trio.CancelScope() as scope:
            self._targets[scope] = target, trio.current_time()
            self._has_relays.set()
            self.begun_relays += 1
            try:
                await self._plain_relay(connection, client, target, left_s)
            finally:
                del self._targets[scope]

    def _may_relay(self) -> bool:
        """A relay needs six descriptors. With this limit, the port leaves half of all descriptors to the node."""
        return len(self._relayed_at) < self._max_connections() // 2

    def _max_connections(self) -> int:
        return descriptors.share(client_listener.MAX_CONNECTIONS)

    def _refusal(self, text: str) -> bytes:
        return TLS_ALERT

    def _half_open_of(self, worker: Worker) -> dict[int, tuple[str, float]]:
        return worker.https_half_open

    async def _hand_over(self, worker: Worker, connection: socket.socket, client: str, deadline: float,
                         by: str) -> None:
        if by:
            try:
                connection.send(ACCEPTED, socket.MSG_DONTWAIT)
            except OSError:  # The relaying member has given up.
                return
        await worker.hand_over(connection, client, deadline, HTTPS)

    async def _serve_without_member(self, connection: socket.socket, client: str, deadline: float) -> None:
        if self._is_last_resort():
            await self._serve_locally(connection, client, deadline)
        else:
            self.unserved += 1
            await self.refuse(connection)
