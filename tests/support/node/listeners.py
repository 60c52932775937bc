"""A node's listeners on real sockets, with scripted admission rules."""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Collection
from contextlib import closing
from functools import partial
from types import SimpleNamespace
from typing import Any

import trio

from raftmft.cluster.relay import PrefaceGuard, RelayServer
from raftmft.core.identity.credentials.bans import Address, Network, covers
from raftmft.core.options import Startups
from raftmft.core.protocols import HTTPS
from raftmft.node.listener.client_listener import ClientListener
from raftmft.node.listener.https_listener import HttpsListener
from raftmft.node.listener.relays import Relays
from raftmft.node.workers.workers import Worker
from raftmft.wire.worker.handover import NewRelay
from raftmft.worker import relays as worker_relays

KEY = b"k" * 32


class FakeRules:
    """Rules that let everybody in, to be changed."""

    def __init__(self, **changes: Any) -> None:
        self.networks: tuple[Network, ...] = ()
        self.proxies: tuple[Network, ...] = ()
        self.banned: tuple[Network, ...] = ()
        self.banned_automatically: tuple[Network, ...] = ()
        self.max_startups = Startups(100, 30, 300)
        self.rate = 30
        self.limit = 30.0
        self.__dict__.update(changes)

    def trusted(self) -> tuple[Network, ...]:
        return self.networks

    def reverse_proxies(self) -> tuple[Network, ...]:
        return self.proxies

    def startups(self) -> Startups:
        return self.max_startups

    def rate_per_address(self) -> int:
        return self.rate

    def limit_s(self) -> float:
        return self.limit

    def is_banned(self, address: Address | None) -> bool:
        return any(covers(network, address) for network in self.banned + self.banned_automatically)

    def is_blocked(self, address: Address | None, protocol: str) -> bool:
        return any(covers(one, address) for one in self.banned) if protocol == HTTPS else self.is_banned(address)


class Member:
    """A node's listeners with one worker, whose connections the test takes from `taken`."""

    def __init__(self, name: str, candidates: Collection[str] = (), **rules: object) -> None:
        self.name = name
        self.guard = PrefaceGuard(KEY, name)
        self.rules = FakeRules(**rules)
        self.peers: dict[str, tuple[str, int]] = {}
        self.has_quorum = True
        self.is_last_resort = False
        self._give, self.taken = trio.open_memory_channel(1000)
        self.worker = Worker(
            0, "w", None, SimpleNamespace(request=self._request, notify=lambda cut: self._pumping.cut(cut.relay)), None
        )
        self.worker.pass_file = self._pass_file
        workers = SimpleNamespace(live={0: self.worker}, least_loaded=lambda: self.worker, queued=0)
        self._relays = Relays(lambda: workers, self.guard, lambda: self.peers)
        self._relay = partial(self._relays.relay, protocol=HTTPS)
        self.sftp = ClientListener(name, workers, self.rules, lambda _: name, self._relay)
        self.https = HttpsListener(
            name,
            workers,
            self.rules,
            lambda tried, may_relay: next(
                (
                    one
                    for one in candidates or [name]
                    if one not in tried and (may_relay or one == name) and self.has_quorum
                ),
                None,
            ),
            self._relay,
            lambda: self.has_quorum,
            lambda: self.is_last_resort,
        )

    async def _request(self, _: object) -> None: ...

    async def _pass_file(self, message, *fds: int) -> None:
        if isinstance(message, NewRelay):
            self._pumping.begin(message, [socket.socket(fileno=os.dup(fd)) for fd in fds])
        else:
            self._give.send_nowait((message, trio.socket.fromfd(fds[0], socket.AF_INET, socket.SOCK_STREAM)))

    async def pump(self, task_status) -> None:
        """Runs the worker's side of relays, by turning its event loop in this thread."""

        async def start() -> worker_relays.Relays:
            return worker_relays.Relays(SimpleNamespace(notify=partial(self._relays._ended, self.worker)), None)

        with closing(asyncio.new_event_loop()) as loop:
            self._pumping = loop.run_until_complete(start())
            task_status.started()
            try:
                while True:
                    with trio.move_on_after(0.005):  # for its timers
                        await trio.lowlevel.wait_readable(self._pumping._pumps._epoll.fileno())
                    loop.stop()
                    loop.run_forever()
            finally:
                for number in list(self.worker.relays):
                    self._pumping.cut(number)

    async def serve_peers(self, listener: trio.socket.SocketType) -> None:
        server = RelayServer(
            self.guard,
            lambda sock, preface: self.https.arrived(
                sock, (preface.address, preface.port), preface.limit_ms / 1000, preface.source
            ),
        )
        with listener:
            while True:
                sock = socket.socket(fileno=(await listener.accept())[0].detach())
                sock.setblocking(False)
                await server.take(sock)
