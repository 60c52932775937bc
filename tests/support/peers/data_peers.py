"""The data connections of several members in one event loop, over real sockets with real certificates."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Awaitable, Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import uvloop

from raftmft.cluster import certificates
from raftmft.core.members.placement import StorageMember
from raftmft.node.members.worker_peers import credentials_of
from raftmft.transport.peers import Peers
from raftmft.wire import data
from raftmft.wire.worker.members import Members, Peer
from tests.support.peers.peer_nodes import CLUSTER, make_files
from tests.support.steady_clock import GUARD_S

AUTHORITY = certificates.make_authority("test")


class Tapped(socket.socket):
    """A socket that records what an eavesdropper would see."""

    seen: bytearray

    def send(self, buffer):
        count = super().send(buffer)
        self.seen += buffer[:count]
        return count

    def recv_into(self, buffer):
        count = super().recv_into(buffer)
        self.seen += buffer[:count]
        return count


class Member(Peers):
    """One worker, and the part of its node that accepts connections."""

    def __init__(self, folder: Path, name: str) -> None:
        super().__init__()
        self.name = name
        self.folder = folder / name
        self.renew()
        self.listening = socket.create_server(("127.0.0.1", 0))
        self.listening.setblocking(False)
        self.accepted: list[Tapped] = []
        self.accepting = asyncio.create_task(self._accept())

    def renew(self, authority: certificates.Issued = AUTHORITY) -> None:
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
            tapped = Tapped(fileno=plain.detach())
            tapped.seen = bytearray()
            self.accepted.append(tapped)
            self.accept(tapped, "127.0.0.1", ticket if process else b"")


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
