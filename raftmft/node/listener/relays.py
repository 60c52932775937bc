"""Connects a client to the member that will serve it, and has a worker move the bytes (worker/relays.py).

The node keeps no descriptor of a running relay, but a task, by which it counts, awaits and cuts it.
"""

from __future__ import annotations

import logging
import socket
import struct
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial

import trio

from raftmft.cluster.limited_log import TrioLimitedLog
from raftmft.cluster.relay import PrefaceGuard, reach
from raftmft.core.protocols import SFTP
from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.node.workers.workers import Worker, Workers
from raftmft.wire.preface import FtpPreface
from raftmft.wire.worker.handover import NewRelay
from raftmft.wire.worker.relays import CutRelay, RelayEnded, SignDataLink
from raftmft.wire.worker.routing import handles

log = logging.getLogger(__name__)

AWAIT_WORKER_S = 0.05
_RESET_ON_CLOSE = struct.pack("ii", 1, 0)


class Relays:
    """The relays of this node. `addresses` returns the peer address of each member."""

    def __init__(
        self,
        workers: Callable[[], Workers],
        guard: PrefaceGuard,
        addresses: Callable[[], Mapping[str, tuple[str, int]]],
    ) -> None:
        self._workers = workers
        self._guard = guard
        self._addresses = addresses
        self._count = 0
        self._signers: dict[int, Callable[[], bytes]] = {}
        self._clients: dict[int, tuple[str, str]] = {}
        self._failures = TrioLimitedLog(log)

    def clients(self) -> dict[str, list[str]]:
        """Returns the addresses of the relayed clients, by the member that serves them."""
        found: dict[str, list[str]] = {}
        for member, address in self._clients.values():
            found.setdefault(member, []).append(address)
        return found

    async def relay(
        self,
        client: socket.socket,
        address: str,
        member: str,
        left_s: Callable[[], float],
        protocol: str = SFTP,
        audience: int = 0,
        ftp: FtpPreface | None = None,
        server_host: str = "",
    ) -> None:
        """Relays a connection and returns when it has ended. Cancellation resets it. The caller closes `client`.

        Raises OSError if the member does not accept it. `client` is then still open and unread. `left_s` is called
        after connecting. Until then, the caller's time limit bounds the wait for a worker that is starting.
        """
        while not self._workers().live:
            await trio.sleep(AWAIT_WORKER_S)
        if (peer := self._addresses().get(member)) is None:
            raise ConnectionError("it has left the cluster")
        host, port = address.rsplit(":", 1)
        sign = partial(self._guard.make, member, host.strip("[]"), int(port), protocol=protocol, audience=audience)
        target, their_worker = await reach(*peer, lambda: sign(left_s(), ftp=ftp), protocol)
        with target:
            if (worker := self._workers().least_loaded()) is None:
                raise ConnectionError("the workers of this node have ended")
            number = self._count = self._count + 1
            worker.relays[number] = trio.Event()
            self._clients[number] = (member, address)
            if ftp is not None:
                self._signers[number] = partial(sign, 0, ftp=replace(ftp, worker=their_worker))
            try:
                await self._run(
                    worker,
                    NewRelay(number, protocol, address, server_host, bool(ftp and ftp.is_proxied)),
                    client,
                    target,
                )
            finally:
                del worker.relays[number], self._clients[number]
                self._signers.pop(number, None)

    async def _run(self, worker: Worker, message: NewRelay, client: socket.socket, target: socket.socket) -> None:
        try:
            with client, target:
                for sock in (client, target):  # in case the worker dies or has no descriptors left
                    sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
                await worker.pass_file(message, client.fileno(), target.fileno())
        except OSError as error:
            self._failures.say(
                "worker %d did not accept a relayed connection: %s",
                worker.number,
                error,
                extra=fields(worker=worker.number, address=message.address),
            )
            return
        try:
            await worker.relays[message.relay].wait()
        except trio.Cancelled:
            worker.link.notify(CutRelay(message.relay))
            raise

    @handles
    def _ended(self, worker: Worker, message: RelayEnded) -> None:
        if message.relay in worker.relays:
            worker.relays[message.relay].set()

    @handles
    def _sign(self, worker: Worker, request: SignDataLink) -> bytes:
        if request.relay not in worker.relays or request.relay not in self._signers:
            raise RaftmftError("the relay has ended")
        return self._signers[request.relay]()
