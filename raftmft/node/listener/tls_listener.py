"""What the HTTPS and FTP ports add to client_listener.py.

The number of relays is limited. A relayed connection is reset once its member is dead, so that the client can resume
through another one without waiting for TCP to time out.
"""

from __future__ import annotations

import socket
from collections.abc import Awaitable, Callable, Collection

import trio

from raftmft.cluster.relay import CONNECT_TIMEOUT_S, FIRST_WORD_S
from raftmft.node.listener import client_listener
from raftmft.node.listener.client_listener import ClientListener
from raftmft.node.listener.policy import ListenerPolicy
from raftmft.node.workers.workers import Workers
from raftmft.store import descriptors
from raftmft.wakeups import beat

CHECK_TARGETS_S = 1.0
ESTABLISHED_S = CONNECT_TIMEOUT_S + FIRST_WORD_S
"""After this time, a relay has either reached its target or given up."""


class TlsListener(ClientListener):
    """`choose(excluded, may_relay)` is like that of ClientListener, but returns no other member unless `may_relay`."""

    def __init__(
        self,
        me: str,
        workers: Workers,
        rules: ListenerPolicy,
        choose: Callable[[Collection[str], bool], str | None],
        relay: Callable[[socket.socket, str, str, Callable[[], float]], Awaitable[None]],
        can_serve: Callable[[], bool],
    ) -> None:
        super().__init__(
            me,
            workers,
            rules,
            lambda excluded: choose(excluded, self._may_relay()),
            self._watched_relay,
            can_serve=can_serve,
        )
        self._plain_relay = relay
        self._targets: dict[trio.CancelScope, tuple[str, float]] = {}
        self._has_relays = trio.Event()
        self.begun_relays = self.unserved = 0
        """Counters for metrics: attempts to relay, and connections for which there was no member."""

    async def watch_targets(
        self,
        is_dead: Callable[[str], bool],
        *,
        check_targets_s: float = CHECK_TARGETS_S,
        established_s: float = ESTABLISHED_S,
    ) -> None:
        """Resets the connections that are relayed to a dead member, until canceled. It is idle without relays."""
        while True:
            await self._has_relays.wait()
            await beat(check_targets_s)
            dead = set(filter(is_dead, {target for target, _ in self._targets.values()}))
            # A younger relay may still be waiting for its member, and will then try another one.
            established = trio.current_time() - established_s
            for scope, (target, began) in self._targets.items():
                if target in dead and began < established:
                    scope.cancel()
            if not self._targets:
                self._has_relays = trio.Event()

    async def _watched_relay(
        self, connection: socket.socket, client: str, target: str, left_s: Callable[[], float]
    ) -> None:
        with trio.CancelScope() as scope:
            self._targets[scope] = target, trio.current_time()
            self._has_relays.set()
            self.begun_relays += 1
            try:
                await self._plain_relay(connection, client, target, left_s)
            finally:
                del self._targets[scope]

    def _may_relay(self) -> bool:
        """Relays leave half of the port's slots to new connections, and most descriptors of a worker to sessions."""
        return len(self._relayed_at) < self._max_connections() // 2

    def _max_connections(self) -> int:
        return descriptors.share(client_listener.MAX_CONNECTIONS)
