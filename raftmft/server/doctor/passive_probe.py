"""Tests whether an address leads to this node's passive ports, by making a data connection to itself through it."""

from __future__ import annotations

import secrets
import socket
from contextlib import suppress

import trio

from raftmft.cluster.listener import open_port
from raftmft.core.identity.credentials.bans import Address, parse_host
from raftmft.immutable import immutable
from raftmft.server.doctor.network import LIMIT_S
from raftmft.wire.frames import FrameError
from raftmft.wire.proxy_header import MAX_BYTES, HeaderReader

MAX_TRIED_PORTS = 32
MARK_BYTES = 16


@immutable
class Arrival:
    """How a connection has arrived. `is_direct` means that nothing on the way has replaced its source address."""

    peer: Address | None
    is_direct: bool
    has_header: bool


def open_first(listen: str, ports: range) -> socket.socket | None:
    """Listens on the first free one of these ports, if there is one near the beginning."""
    for port in ports[:MAX_TRIED_PORTS]:
        with suppress(OSError):
            return open_port(listen, port)
    return None


async def probe(listener: socket.socket, host: str, *, limit_s: float = LIMIT_S) -> Arrival | None:
    """Connects to the listener's port number at `host`. Returns None unless that connection reaches the listener."""
    mark = secrets.token_hex(MARK_BYTES).encode()
    with trio.move_on_after(limit_s), suppress(OSError, UnicodeError, trio.BrokenResourceError):
        async with await trio.open_tcp_stream(host, listener.getsockname()[1]) as outgoing:
            await outgoing.send_all(mark)
            with trio.socket.from_stdlib_socket(listener.dup()) as accepting:
                while True:
                    connection, peer = await accepting.accept()
                    with connection:
                        before = await _read_until(connection, mark)
                    if before is not None:
                        source = outgoing.socket.getsockname()
                        is_direct = (parse_host(peer[0]), peer[1]) == (parse_host(source[0]), source[1])
                        return Arrival(parse_host(peer[0]), is_direct, _is_header(before))
    return None


async def _read_until(connection: trio.socket.SocketType, mark: bytes) -> bytes | None:
    """Returns what precedes the mark, or None for someone else's connection."""
    received = b""
    while mark not in received:
        if len(received) > MAX_BYTES + len(mark) or not (data := await connection.recv(MAX_BYTES)):
            return None
        received += data
    return received.partition(mark)[0]


def _is_header(data: bytes) -> bool:
    reader = HeaderReader()
    with suppress(FrameError):
        reader.feed(data)
    return reader.header is not None
