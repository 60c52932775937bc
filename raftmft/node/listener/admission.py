"""The two stages of the login queue that each port has: the rate of an address, and a place for the handshake."""

from __future__ import annotations

import math
import socket
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext

import trio

from raftmft.cluster.accepting import has_left
from raftmft.core.identity.credentials.bans import Address, parse_host
from raftmft.errors import Overloaded
from raftmft.node.listener.handshakes import FRESH_S, Handshakes
from raftmft.node.listener.policy import ListenerPolicy
from raftmft.node.listener.throttle import AddressRates
from raftmft.node.runtime.login_queue import LoginStage, PendingLogins
from raftmft.node.workers.workers import Worker, Workers
from raftmft.store import descriptors
from raftmft.wire.fair_queue import MAX_WAITING, FairQueue

DECIDE_EVERY_S = 0.05
BANNED_SHARE = 2
"""All banned addresses together may have the `start` of `login.max_startups` divided by this."""
BANNED_ADDRESS_SHARE = 5
"""Each banned address may have that `start` divided by this."""
BANNED_TURN_S = 0.5
"""A banned address keeps each place for at least this long, which limits the rate of its handshakes."""
MAX_BANNED_WAITING = 256


class PortAdmission:
    """Keep `run` running. `half_open_of` returns a worker's connections on this port that have not logged in."""

    def __init__(
        self,
        workers: Workers,
        rules: ListenerPolicy,
        half_open_of: Callable[[Worker], dict[int, tuple[str, float]]],
        on_drop: Callable[[str], None],
        fresh_s: float = FRESH_S,
    ) -> None:
        self._workers = workers
        self._rules = rules
        self._half_open_of = half_open_of
        self._on_drop = on_drop
        self.fresh_s = fresh_s
        self.rates = AddressRates()
        self.pending = PendingLogins()
        self.rate = LoginStage("rate", FairQueue(math.inf, 1, descriptors.share(MAX_WAITING)))
        self.handshake = LoginStage("handshake", FairQueue(0, max_waiting=descriptors.share(MAX_WAITING)))
        self.banned = LoginStage("penalty", FairQueue(0, max_waiting=descriptors.share(MAX_BANNED_WAITING)))
        self._observed = Handshakes(fresh_s)
        self._has_waiters = trio.Event()

    async def pace(self, connection: socket.socket, client: str, address: Address, rate: int) -> None:
        """Delays a connection that exceeds the rate of its address. Raises Overloaded."""
        began_s = trio.current_time()
        async with self.rate.turn(client):
            if trio.current_time() - began_s > DECIDE_EVERY_S:
                _check_connected(connection, self.rate)
            if wait_s := self.rates.take(address, rate, trio.current_time()):
                await trio.sleep(wait_s)

    def has_place(self, client: str) -> bool:
        """Whether a connection may be handed to a worker without waiting."""
        return self._is_uncontended() and not self._rules.is_banned(parse_host(client))

    def place(self, connection: socket.socket, client: str) -> AbstractAsyncContextManager[None]:
        """Waits until the connection may be handed to a worker, which the block does. Raises Overloaded."""
        return (self._banned_place if self._rules.is_banned(parse_host(client)) else self._place)(connection, client)

    def _is_uncontended(self) -> bool:
        half_open = sum(len(self._half_open_of(worker)) for worker in self._workers.live.values())
        return not self._has_waiters.is_set() and half_open < self._rules.startups().start

    @asynccontextmanager
    async def _banned_place(self, connection: socket.socket, client: str) -> AsyncIterator[None]:
        """Banned addresses wait in a queue of their own. The block ends only after the handshake."""
        start = self._rules.startups().start
        queue = self.banned.queue
        queue.places = max(1, start // BANNED_SHARE)
        queue.places_of_address = max(1, start // BANNED_ADDRESS_SHARE)
        async with self.banned.turn(client):
            _check_connected(connection, self.banned)
            async with nullcontext() if self._is_uncontended() else self._place(connection, client):
                yield
            await trio.sleep(BANNED_TURN_S)
            while any(
                address == client and deadline > trio.current_time()
                for worker in self._workers.live.values()
                for address, deadline in self._half_open_of(worker).values()
            ):
                await trio.sleep(BANNED_TURN_S)

    @asynccontextmanager
    async def _place(self, connection: socket.socket, client: str) -> AsyncIterator[None]:
        self._has_waiters.set()
        async with self.handshake.turn(client):
            try:
                _check_connected(connection, self.handshake)
            except Overloaded:
                self.handshake.queue.grant(1)
                raise
            self._observed.admitted(client, trio.current_time())
            yield

    async def run(self) -> None:
        """Grants places until it is cancelled. It is idle while no connection waits."""
        queue = self.handshake.queue
        async with trio.open_nursery() as nursery:
            while True:
                await self._has_waiters.wait()
                self._observed = Handshakes(self.fresh_s)
                while queue.waiting:
                    self._decide(nursery)
                    await trio.lowlevel.checkpoint()  # so that the admitted ones are counted next time
                    await trio.sleep(DECIDE_EVERY_S)
                self._has_waiters = trio.Event()

    def _decide(self, nursery: trio.Nursery) -> None:
        limit_s = self._rules.limit_s()
        queue = self.handshake.queue
        found = {
            client: (worker, number, deadline - limit_s)
            for worker in self._workers.live.values()
            for number, (client, deadline) in self._half_open_of(worker).items()
            if not self.pending.is_parked(client)
        }
        decision = self._observed.decide(
            {client: one[2] for client, one in found.items()},
            self.pending,
            queue.waiting,
            self._rules.startups(),
            trio.current_time(),
        )
        for client in decision.drop:
            worker, number, _ = found[client]
            del self._half_open_of(worker)[number]
            self._on_drop(client)
            nursery.start_soon(worker.kill_half_open, [number], Overloaded.TEXT)
        queue.grant(decision.admit)


def _check_connected(connection: socket.socket, stage: LoginStage) -> None:
    if has_left(connection):
        stage.count_abandoned()
        raise Overloaded
