"""The data connections of several members in one event loop, over real sockets with real certificates."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import uvloop

from raftmft.cluster import certificates
from raftmft.core.members.placement import StorageMember
from raftmft.node.members.worker_peers import credentials_of
from raftmft.transport.connection import configure
from raftmft.transport.peers import Peers
from raftmft.wire import data
from raftmft.wire.worker.members import Members, Peer
from tests.support.peers.peer_nodes import CLUSTER, make_files
from tests.support.steady_clock import GUARD_S

AUTHORITY = certificates.make_authority("test")


class Tap:
    """Relays an accepted connection to the socket `inner`, and records what an eavesdropper would see."""

    def __init__(self, outer: socket.socket) -> None:
        with socket.create_server(("127.0.0.1", 0)) as listening:
            self.inner = socket.create_connection(listening.getsockname())
            relayed, _ = listening.accept()
        self.seen = bytearray()
        self.is_closed = False
        """Whether the owner of `inner` has closed it."""
        self._relaying = asyncio.create_task(self._relay(outer, relayed))

    async def _relay(self, outer: socket.socket, relayed: socket.socket) -> None:
        with outer, relayed:
            configure(outer)
            configure(relayed)
            inbound = asyncio.create_task(self._copy(outer, relayed))
            try:
                await self._copy(relayed, outer)
                self.is_closed = True
            finally:
                inbound.cancel()
                await asyncio.wait([inbound])

    async def _copy(self, source: socket.socket, target: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        with suppress(OSError):
            while piece := await loop.sock_recv(source, 16 << 10):
                self.seen += piece
                with suppress(OSError):
                    await loop.sock_sendall(target, piece)
        with suppress(OSError):
            target.shutdown(socket.SHUT_WR)


class Member(Peers):
    """One worker, and the part of its node that accepts connections."""

    def __init__(self, folder: Path, name: str) -> None:
        super().__init__()
        self.name = name
        self.folder = folder / name
        self.renew()
        self.listening = socket.create_server(("127.0.0.1", 0))
        self.listening.setblocking(False)
        self.accepted: list[Tap] = []
        self.accepting = asyncio.create_task(self._accept())

    def renew(self, authority: certificates.IssuedCertificate = AUTHORITY) -> None:
        files, self.fingerprint = make_files(self.folder, self.name, authority)
        files.authority.write_bytes(AUTHORITY.certificate)
        self.update(credentials_of(files))

    def learn(self, **changes: Any) -> None:
        self.update(replace(self.view, **changes))

    async def _accept(self) -> None:
        loop = asyncio.get_running_loop()
        while True:
            plain, _ = await loop.sock_accept(self.listening)
            _, process, ticket = data.OPENING.unpack(await loop.sock_recv(plain, data.OPENING.size))
            self.accepted.append(tap := Tap(plain))
            self.accept(tap.inner, "127.0.0.1", ticket if process else b"")


def run(folder: Path, names: str, scenario: Callable[..., Awaitable[None]]) -> None:
    """Runs the scenario with one member per letter. An exception in a callback fails it."""
    errors: list[dict[str, Any]] = []

    async def main() -> None:
        asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context))
        members = [Member(folder, name) for name in names]
        for member in members:
            others = {one.name: Peer(*one.listening.getsockname(), True) for one in members if one is not member}
            member.update(
                Members(
                    member.name,
                    CLUSTER,
                    3,
                    [StorageMember(name, 1) for name in names],
                    others,
                    {one.fingerprint: one.name for one in members},
                    False,
                )
            )
        try:
            await asyncio.wait_for(scenario(*members), GUARD_S)
        finally:
            for member in members:
                member.close()
                member.accepting.cancel()
                member.listening.close()

    uvloop.run(main())
    assert not errors


async def until(condition: Callable[[], object]) -> None:
    while not condition():
        await asyncio.sleep(0.001)
