"""Reads a worker's SSH offer, and sends it unexpected packets during the handshake."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from typing import Any

import asyncssh
import pytest
from asyncssh.packet import SSHPacket

from tests.support.worker.fake_node import CONNECTION_ENDED, FakeNode


def offer(port: int) -> list[list[bytes]]:
    """The name lists of the server's KEXINIT."""
    with socket.create_connection(("127.0.0.1", port), 60) as connection:
        connection.sendall(b"SSH-2.0-reads\r\n")
        stream = connection.makefile("rb")
        stream.readline()
        size = int.from_bytes(stream.read(4))
        packet = SSHPacket(stream.read(size)[1:])
    packet.get_bytes(17)
    return [list(packet.get_namelist()) for _ in range(8)]


def sending(before: int, inject: Callable[[Any], None], *, strict: bool) -> type[asyncssh.SSHClient]:
    """A client that sends something more before its first packet of this type. Without `strict` it does not offer
    strict key exchange, as clients before 2024.
    """

    class Client(asyncssh.SSHClient):
        def connection_made(self, conn: Any) -> None:
            send = conn.send_packet
            done = []

            def send_packet(kind: int, *args: Any, **options: Any) -> None:
                if kind == before and not done:
                    done.append(kind)
                    inject(conn)
                send(kind, *args, **options)

            conn.send_packet = send_packet
            if not strict:
                conn._get_extra_kex_algs = lambda: [b"ext-info-c"]

    return Client


def is_refused(node: FakeNode, reason: str, client: type[asyncssh.SSHClient], **options: Any) -> None:
    """The worker ends the client's connection for exactly this reason, and nobody has logged in."""
    sessions = len(node.ops("auth.login")) + len(node.ops("auth.password"))

    async def main() -> None:
        with node.disconnects(reason), pytest.raises(CONNECTION_ENDED):
            connection = await asyncio.wait_for(node.connect(client_factory=client, **options), 60)
            connection.close()

    asyncio.run(main())
    assert len(node.ops("auth.login")) + len(node.ops("auth.password")) == sessions
